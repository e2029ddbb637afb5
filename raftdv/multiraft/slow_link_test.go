package multiraft

import (
	"context"
	"fmt"
	"net"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/throttle"
)

// limitRate limits the connections that a host dials. rate returns the bytes per second between the host
// and a peer, or 0 for no limit.
func limitRate(cfg *Config, rate func(self, peer fabric.MemberID) int64) {
	ids := map[string]fabric.MemberID{}
	for id, url := range cfg.Network.Peers {
		ids[url] = id
	}

	self := cfg.ID
	dial := cfg.Network.Dial
	cfg.Network.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
		conn, err := dial(ctx, addr)
		if err != nil {
			return nil, err
		}
		return throttle.Conn(conn, func() int64 { return rate(self, ids["http://"+addr]) }), nil
	}
}

// write proposes a value of the given size in group 0, and reports whether the host applies it in time.
func (m *member) write(value string, size int, timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(m.t.Context(), timeout)
	defer cancel()

	data := make([]byte, size)
	for i := copy(data, value); i < size; i++ {
		data[i] = ' '
	}
	if err := m.Propose(ctx, 0, data); err != nil {
		m.t.Error(err)
		return false
	}

	applied := func(r *replica) bool {
		for _, v := range slices.Backward(r.values) {
			if v == value {
				return true
			}
		}
		return false
	}
	for !m.inspect(0, applied) {
		if ctx.Err() != nil {
			return false
		}
		time.Sleep(10 * time.Millisecond)
	}
	return true
}

// The clients keep more data outstanding than the link carries between two ticks of the proposer's timer.
func TestWritesThroughFollowerFillLimitedLinkWithoutDuplicates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const clients, size, linkRate = 64, 16 << 10, 2_500_000
		c := newCluster(t, 3, func(cfg *Config) {
			limitRate(cfg, func(_, _ fabric.MemberID) int64 { return linkRate })
		})
		addEverywhere(c, 1)
		c[1].lead(0)
		awaitSleep(t, c)

		const writes = 4
		began := time.Now()
		var wg sync.WaitGroup
		for client := range clients {
			wg.Go(func() {
				for i := range writes {
					if !c[2].write(fmt.Sprintf("%d.%d", client, i), size, 5*time.Second) {
						t.Error("a write timed out")
					}
				}
			})
		}
		wg.Wait()

		const total = clients * writes * size
		use := total / time.Since(began).Seconds() / linkRate
		overhead := float64(c[2].Stats().BytesSent) / total
		t.Logf("the writes used %.0f%% of the link, and the follower sent %.2f bytes per byte", 100*use, overhead)
		if use < 0.8 || overhead > 1.1 {
			t.Error("want at least 80% of the link, and no duplicates")
		}
	})
}
