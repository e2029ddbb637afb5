package hooks

import (
	"runtime"
	"runtime/metrics"
	"testing"
	"testing/synctest"

	"github.com/raftdv/dv/internal/etcd/process"
)

// The ballast relies on a heuristic of Go's runtime. If a release of Go fails this test, remove the ballast.
func TestStackBallastMakesGoroutinesStartWithTheStackThatACallNeeds(t *testing.T) {
	const (
		goroutinesOfMember = 150 + streamWorkers
		callStackBytes     = 8 << 10
	)
	startingSize := func() uint64 {
		synctest.Wait()
		runtime.GC()

		samples := []metrics.Sample{{Name: "/gc/stack/starting-size:bytes"}}
		metrics.Read(samples)
		return samples[0].Value.Uint64()
	}

	synctest.Test(t, func(t *testing.T) {
		for range goroutinesOfMember {
			go func() { <-t.Context().Done() }()
		}

		disabled := Member{server: &fakeServer{}}
		go disabled.HoldStackBallast(t.Context())
		if got := startingSize(); got >= callStackBytes {
			t.Errorf("without the ballast, stacks start at %d bytes, want less than %d", got, callStackBytes)
		}

		enabled := Member{server: &fakeServer{}, settings: process.Settings{GRPCTuning: true}}
		go enabled.HoldStackBallast(t.Context())
		if got := startingSize(); got != callStackBytes {
			t.Errorf("with the ballast, stacks start at %d bytes, want %d", got, callStackBytes)
		}
	})
}
