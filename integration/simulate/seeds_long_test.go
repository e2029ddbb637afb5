//go:build long

package simulate

import (
	"fmt"
	"testing"
	"time"

	"github.com/raftdv/dv/internal/core/election"
)

// These seeds once failed the checks of membership views, so they run with ordered delivery.
func TestPreviouslyFailingSeedsPassWithOrderedDelivery(t *testing.T) {
	for name, cfg := range map[string]Config{
		// Simulator bug: right after installing a membership view, a member acknowledged a frame
		// that the checkers had not yet recorded.
		"frame received before its view": {Seed: 250212, Only: []int{1, 3, 5, 7, 9, 10, 14, 15}},
		// The timestamp up to which messages may be delivered moved backwards (invariant B1). All
		// members that agreed on a new membership view had restarted, and no longer knew how far
		// the member that they excluded had delivered.
		"barrier regresses after a pause":         {Seed: 200041, Only: []int{3, 5, 15}},
		"barrier regresses after one link is cut": {Seed: 200050, Only: []int{4, 10, 14, 15}},
		"barrier regresses after two faults":      {Seed: 200172, Only: []int{5, 7}},
		"barrier regresses after a partition":     {Seed: 200217, Only: []int{1, 2, 3}},
		"barrier regresses with five members":     {Seed: 200227, Members: 5, Only: []int{8, 9, 11, 15}},
	} {
		t.Run(name, func(t *testing.T) {
			cfg.Elections = election.On
			cfg.Failovers = 2
			cfg.Relays = true
			cfg.Ordered = true
			if r := run(t, cfg); r.Failed() {
				t.Errorf("checks failed: %v", r.Failures)
			}
		})
	}
}

// In seed 4, which does not run by default, the window is too narrow for a distant follower to serve reads in time.
func TestOrderedBurstsSurviveFaults(t *testing.T) {
	for seed := range *orderSeeds {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			cfg := Config{
				Seed:     seed,
				Members:  []int{3, 5}[seed%2],
				Duration: 30 * time.Second,
				Options: Options{
					Elections:   election.On,
					Ordered:     true,
					Relays:      true,
					Audit:       true,
					Strict:      seed%3 == 1,
					EarlyCommit: true,
				},
			}
			cfg.hooks.size = burstEntryBytes
			cfg.hooks.raft = narrowWindow

			if r := run(t, cfg); r.Failed() {
				t.Errorf("checks failed: %v", r.Failures)
			}
		})
	}
}
