package barrier_test

import (
	"fmt"
	"net"
	"runtime"
	"sync"
	"testing"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/testenv"
)

// maxPartiesPerCPU limits the sizes that are measured. The heartbeats of more parties saturate the machine.
const maxPartiesPerCPU = 8

// BenchmarkPhase measures a phase without work, with all parties in this process, on loopback. Every party
// tells every other, so the CPU time is also reported per arrival that a party hears.
// "raftdv-lab bench barrier" compares the barrier with etcd's.
func BenchmarkPhase(b *testing.B) {
	for _, n := range []int{3, 8, 16, 32, barrier.MaxParties} {
		if n > maxPartiesPerCPU*runtime.NumCPU() {
			break
		}

		b.Run(fmt.Sprintf("parties=%d", n), func(b *testing.B) {
			parties := openOnLoopback(b, n)
			passPhases(b, parties, 1, 1)

			b.ReportAllocs()
			b.ResetTimer()
			before := testenv.CPUTime()
			passPhases(b, parties, 2, b.N)

			b.StopTimer()
			used := float64(testenv.CPUTime()-before) / float64(b.N)
			b.ReportMetric(used, "cpu-ns/op")
			b.ReportMetric(used/float64(n*(n-1)), "cpu-ns/arrival")
		})
	}
}

func openOnLoopback(b *testing.B, n int) (parties []*barrier.Barrier) {
	urls := map[fabric.MemberID]string{}
	listeners := map[fabric.MemberID]net.Listener{}
	for i := range fabric.MemberID(n) {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			b.Fatal(err)
		}
		urls[i+1] = "http://" + listener.Addr().String()
		listeners[i+1] = listener
	}

	for id, listener := range listeners {
		p, err := barrier.Open(barrier.Config{ID: id, Network: mesh.Config{ClusterID: 1, Peers: urls, Listener: listener}})
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { p.Close(expired()) })
		parties = append(parties, p)
	}
	return parties
}

// passPhases takes all parties through n phases, beginning with first.
func passPhases(b *testing.B, parties []*barrier.Barrier, first int64, n int) {
	var wg sync.WaitGroup
	for _, p := range parties {
		wg.Go(func() {
			for i := range int64(n) {
				if err := p.Wait(b.Context(), first+i); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	wg.Wait()
}
