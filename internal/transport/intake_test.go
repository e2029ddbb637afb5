package transport

import (
	"fmt"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/raftdv/dv/internal/etcd/peertest"
)

// The test's own goroutine stands for raft's loop, and shares one CPU with the readers of a burst.
func TestOtherGoroutinesRunDuringABurstFromClients(t *testing.T) {
	const burstBytes = 64 << 20

	runtime.GOMAXPROCS(1)
	defer runtime.SetDefaultGOMAXPROCS()

	for _, clients := range []int{1, 4, 32} {
		for _, read := range []int{16 << 10, 32 << 10} {
			peertest.RunVirtual(t, fmt.Sprintf("%d clients read %d bytes", clients, read), func(t *testing.T) {
				tr := startNodes(t, nodeOptions{})[0].dv

				var finished atomic.Int64
				for range clients {
					go func() {
						defer finished.Add(1)
						for range burstBytes / clients / read {
							tr.ReceivedFromClient(read)
						}
					}()
				}

				turns := 0
				for finished.Load() < int64(clients) {
					turns++
					runtime.Gosched()
				}

				// Each client may read once more than its turn allows, and the scheduler is only roughly fair.
				if want := burstBytes / (bytesPerTurn + clients*read) / 2; turns < want {
					t.Errorf("ran %d times during the burst, want at least %d", turns, want)
				}
			})
		}
	}
}

func TestSmallReadsDoNotWaitForTheirTurn(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		tr := startNodes(t, nodeOptions{})[0].dv
		tr.intake.turn <- struct{}{}
		tr.intake.left.Store(0)

		done := make(chan struct{})
		go func() {
			defer close(done)
			for range 1000 {
				tr.ReceivedFromClient(largeRead - 1)
			}
		}()

		select {
		case <-done:
		case <-time.After(time.Second):
			t.Error("a small read waits for a large one")
		}
		<-tr.intake.turn
	})
}

func TestOtherWorkCannotStarveLargeRequests(t *testing.T) {
	for yield, want := range map[time.Duration]int64{
		0:                      bytesPerTurn,
		10 * time.Millisecond:  bytesPerTurn,
		250 * time.Millisecond: minIntakeRate / 4,
		2 * time.Second:        2 * minIntakeRate,
	} {
		if got := bytesAfter(yield); got != want {
			t.Errorf("bytesAfter(%v) = %d, want %d", yield, got, want)
		}
	}
}
