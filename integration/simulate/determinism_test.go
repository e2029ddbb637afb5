package simulate

import (
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/dev/sweep"
)

// The same seed must produce an identical run, and different seeds different runs.
func TestSameSeedProducesSameRunHash(t *testing.T) {
	hashes := map[uint64]uint64{}
	for _, members := range sweep.Size([]int{3}, []int{3, 5}) {
		for seed := uint64(1); seed <= 4; seed++ {
			cfg := Config{
				Seed:      seed,
				Members:   members,
				Duration:  25 * time.Second,
				Proposals: 100,
				MinFaults: -1,
				Options:   Options{EarlyCommit: seed%2 == 0, QuorumReads: seed%2 == 0},
			}
			if seed == 1 || seed == librarySeed(0) {
				cfg.Options = engine.Defaults()
			}

			a := run(t, cfg)
			b := run(t, cfg)
			if a.Hash != b.Hash || a.Events != b.Events || a.Acked != b.Acked || a.Simulated != b.Simulated {
				t.Errorf("seed %d, %d members: hash %#x after %d events, then %#x after %d",
					seed, members, a.Hash, a.Events, b.Hash, b.Events)
			}

			if other, ok := hashes[a.Hash]; ok {
				t.Errorf("seeds %d and %d have the same hash", seed, other)
			}
			hashes[a.Hash] = seed
			if a.Elections == 0 || a.Acked == 0 || a.Rows == 0 {
				t.Errorf("seed %d had no elections, no writes or no rows between members: %+v", seed, a)
			}
		}
	}
}

// This is the negative control for determinism: a single decision that depends on map iteration
// order must change the hash.
func TestHashDetectsNondeterminism(t *testing.T) {
	order := map[int]bool{0: true, 1: true, 2: true, 3: true, 4: true, 5: true, 6: true, 7: true}
	disordered := func() uint64 {
		cfg := Config{Seed: 1, Duration: 5 * time.Second, Proposals: 1, MinFaults: -1, Only: []int{}}
		cfg.hooks.port = func(c *cluster, _ fabric.MemberID, p fabric.Port) fabric.Port {
			for i := range order {
				c.net.After(time.Duration(i), func() {})
				break
			}
			return p
		}
		return run(t, cfg).Hash
	}

	first := disordered()
	for range 40 {
		if disordered() != first {
			return
		}
	}
	t.Error("runs that depend on the order of a map have the same hash")
}

// Omitting faults with Config.Only must not change the remaining faults.
func TestOmittingFaultsLeavesRemainingFaultsUnchanged(t *testing.T) {
	full := run(t, Config{Seed: 3, Duration: 30 * time.Second, Proposals: 1, MinFaults: -1})
	part := run(t, Config{Seed: 3, Duration: 30 * time.Second, Proposals: 1, Only: []int{1, 4}})
	want := []Fault{full.Schedule[1], full.Schedule[4]}
	if !slices.Equal(part.Schedule, want) {
		t.Errorf("schedule %v, want %v", part.Schedule, want)
	}
	if part.Hash == full.Hash {
		t.Error("hash did not change when faults were omitted")
	}
}
