package replica

import (
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/raftdv/dv/fabric"
)

// discard is a state machine without a state.
type discard struct{}

func (discard) Apply(uint64, []byte) (struct{}, error) { return struct{}{}, nil }
func (discard) Save() func(io.Writer) error            { return func(io.Writer) error { return nil } }
func (discard) Restore(io.Reader) error                { return nil }

// BenchmarkPropose commits commands of 256 bytes at the leader of three members, which share this process, the loopback
// interface and the disk of the temporary directory.
func BenchmarkPropose(b *testing.B) {
	peers := map[fabric.MemberID]string{}
	listeners := map[fabric.MemberID]net.Listener{}
	for id := fabric.MemberID(1); id <= 3; id++ {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		must(b, err)
		listeners[id] = l
		peers[id] = "http://" + l.Addr().String()
	}

	members := map[fabric.MemberID]*Replica[struct{}]{}
	for id, l := range listeners {
		cfg := Config{ID: id}
		cfg.Dir = b.TempDir()
		cfg.Network.Peers = peers
		cfg.Network.Listener = l
		cfg.Network.Logger = slog.New(slog.DiscardHandler)
		must(b, Create(cfg))
		r, err := Open(cfg, discard{})
		must(b, err)
		defer r.Close()
		members[id] = r
	}

	command := make([]byte, 256)
	for _, clients := range []int{1, 64, 512} {
		b.Run(fmt.Sprint("clients=", clients), func(b *testing.B) {
			must(b, members[1].Read(b.Context(), func() {}))
			leader := members[max(members[1].Leader(), 1)]
			b.ReportAllocs()
			b.ResetTimer()

			var begun atomic.Int64
			var wg sync.WaitGroup
			for range clients {
				wg.Go(func() {
					for begun.Add(1) <= int64(b.N) {
						if _, err := leader.Propose(b.Context(), command); err != nil {
							b.Error(err)
							return
						}
					}
				})
			}
			wg.Wait()
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "commits/s")
		})
	}
}
