package multiraft

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/memnet"
)

// throttle limits the connections that a host dials. rate returns the bytes per second between the host
// and a peer, or 0 for no limit.
func throttle(cfg *Config, rate func(self, peer fabric.MemberID) int64) {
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
		return memnet.Throttle(conn, func() int64 { return rate(self, ids["http://"+addr]) }), nil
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
		for i := len(r.values) - 1; i >= 0; i-- {
			if r.values[i] == value {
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

// The clients keep more data outstanding than the link carries between two repetitions of a request.
func TestWritesThroughFollowerOnLimitedLinkKeepUpWithLeader(t *testing.T) {
	const (
		clients  = 64
		size     = 16 << 10
		linkRate = 2_500_000
		duration = 4 * time.Second
	)

	// measure returns the writes through a host, and the bytes that the host has sent. Host 1 leads.
	measure := func(at uint64) (writes, sent uint64) {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 3, func(cfg *Config) {
				throttle(cfg, func(_, _ fabric.MemberID) int64 { return linkRate })
			})
			addEverywhere(c, 1)
			c[1].lead(0)
			awaitSleep(t, c)

			var done atomic.Uint64
			var wg sync.WaitGroup
			end := time.Now().Add(duration)
			for client := range clients {
				wg.Go(func() {
					for i := 0; time.Now().Before(end); i++ {
						if !c[at].write(fmt.Sprintf("%d.%d", client, i), size, 5*time.Second) {
							t.Errorf("a write through host %d timed out", at)
							return
						}
						done.Add(1)
					}
				})
			}
			wg.Wait()
			writes = done.Load()
			sent = c[at].Stats().BytesSent
		})
		return writes, sent
	}

	atLeader, _ := measure(1)
	atFollower, sent := measure(2)
	overhead := float64(sent) / float64(atFollower*size)
	t.Logf("%d writes at the leader, %d at a follower, which sent %.2f bytes per byte", atLeader, atFollower, overhead)
	if atFollower < atLeader*8/10 || overhead > 1.1 {
		t.Error("want at least 80% of the leader's writes, and no duplicates")
	}
}
