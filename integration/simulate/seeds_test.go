package simulate

import (
	"testing"

	"github.com/raftdv/dv/internal/election"
)

// These seeds failed in the past. Each is restricted to the faults that its failure needed.
// The seeds that need ordered delivery are slower and are in seeds_long_test.go.
func TestSeedsThatFailed(t *testing.T) {
	for name, cfg := range map[string]Config{
		// Simulator bug: a discarded campaign was not reported by a separate event.
		"campaign discarded without an event": {Seed: 200204, Only: []int{5, 6, 10}},
		// Simulator bug: a delayed row of an exited process arrived after peers had forwarded a row
		// of its successor.
		"row of a previous incarnation": {Seed: 250036, Members: 7, Only: []int{0, 1, 2, 4, 5, 15}},
		// Checker bug: a rolled-back member received a later leader's entries before it had queried
		// any peer.
		"recovered before detection": {Seed: 201404, Rollbacks: 2, EarlyCommit: true, Audit: true, Only: []int{4, 14, 30, 31}},
		// Checker bug: a rollback erased a failed campaign, and the only peer that had seen the
		// campaign crashed.
		"campaigns without a witness": {Seed: 600450, Rollbacks: 2, EarlyCommit: true, Audit: true, Only: []int{0, 1, 2, 14, 30, 31}},
		// Simulator bug: one operator kept adding a member that another operator removed.
		"two operators": {Seed: 600365, Rollbacks: 2, EarlyCommit: true, Audit: true, Only: []int{2, 3}},
		// Simulator bug: a rolled-back member restarted while the handler of its only witness was
		// blocked.
		"no gap between faults": {Seed: 730258, Rollbacks: 2, EarlyCommit: true, Audit: true, Only: []int{1, 6, 7, 8, 14, 30, 31}},
		// Simulator bug: a frame for two followers was refused for one, and the other's ack never
		// reached the engine.
		"refused for one of two": {Seed: 910449, Rollbacks: 2, EarlyCommit: true, Audit: true, Only: []int{0, 2, 5, 14, 30, 31}},
		// Checker bug: all witnesses of a rollback were replaced while the rolled-back member was
		// down.
		"all witnesses replaced": {Seed: 990283, Rollbacks: 2, EarlyCommit: true, Audit: true, Only: []int{3, 4, 8, 30, 31}},
	} {
		t.Run(name, func(t *testing.T) {
			cfg.Elections, cfg.Relays, cfg.Failovers = election.On, true, 2
			if r := run(t, cfg); r.Failed() {
				t.Errorf("%v", r.Failures)
			}
		})
	}
}
