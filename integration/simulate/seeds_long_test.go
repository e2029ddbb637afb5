//go:build long

package simulate

import (
	"testing"

	"github.com/raftdv/dv/internal/election"
)

// These seeds once failed the checks of membership views, so they run with ordered delivery.
func TestPreviouslyFailingSeedsPassWithOrderedDelivery(t *testing.T) {
	for name, cfg := range map[string]Config{
		// Simulator bug: in its first state row of a new view, a member acknowledged a frame that
		// the checkers had not yet recorded.
		"frame received before its view": {Seed: 250212, Only: []int{1, 3, 5, 7, 9, 10, 14, 15}},
		// The delivery barrier moved backwards (invariant B1). All members that decided on a view
		// had restarted, and did not know how far the barrier of the excluded member had advanced.
		"forgotten promises, a pause":      {Seed: 200041, Only: []int{3, 5, 15}},
		"forgotten promises, one link":     {Seed: 200050, Only: []int{4, 10, 14, 15}},
		"forgotten promises, two faults":   {Seed: 200172, Only: []int{5, 7}},
		"forgotten promises, a split":      {Seed: 200217, Only: []int{1, 2, 3}},
		"forgotten promises, five members": {Seed: 200227, Members: 5, Only: []int{8, 9, 11, 15}},
	} {
		t.Run(name, func(t *testing.T) {
			cfg.Elections, cfg.Failovers = election.On, 2
			cfg.Relays, cfg.Ordered = true, true
			if r := run(t, cfg); r.Failed() {
				t.Errorf("checks failed: %v", r.Failures)
			}
		})
	}
}
