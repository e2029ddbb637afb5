//go:build long

package viewchange

import (
	"errors"
	"math/rand/v2"
	"testing"
)

// This negative control shows that the check for every invariant can fail.
func TestCheckersDetectPlantedBugs(t *testing.T) {
	const most = 4000
	for _, b := range plantedBugs {
		t.Run(b.name, func(t *testing.T) {
			for seed := range uint64(most) {
				w := newWorld(b.members, budget{})
				w.settle()
				w.tamper, w.losesDisks = b.plant, b.losesDisks
				w.budget = budget{frames: 30, ballots: 12, crashes: b.crashes}
				w.walk(rand.New(rand.NewPCG(seed, uint64(b.members))), seed)
				w.settle()
				if errors.Is(w.err, b.want) {
					t.Logf("seed %d: %v", seed, w.err)
					return
				}
				if w.err != nil && seed < 5 {
					t.Logf("seed %d: different violation: %v", seed, w.err)
				}
			}
			t.Errorf("violation %q was not detected in %d schedules", b.want, most)
		})
	}
}

func TestRandomSchedulesDetectPlantedBugsInTurnRule(t *testing.T) {
	const most = 4000
	for _, b := range turnBugs {
		t.Run(b.name, func(t *testing.T) {
			for seed := range uint64(most) {
				w := newSettledWorld(3, budget{frames: 30, ballots: 12}, true)
				w.tamper = b.plant
				w.beforeSend = b.beforeSend

				w.walk(rand.New(rand.NewPCG(seed, 3)), seed)
				w.settle()
				if errors.Is(w.err, b.want) {
					t.Logf("seed %d: %v", seed, w.err)
					return
				}
			}
			t.Errorf("violation %q was not detected in %d schedules", b.want, most)
		})
	}
}
