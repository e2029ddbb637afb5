//go:build e2e

package simulate

import (
	"testing"
	"time"

	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/engine"
)

// These seeds failed in the past. Each is restricted to the faults that its failure needed.
// The seeds that need ordered delivery are slower and are in seeds_long_test.go.
func TestPreviouslyFailingSeedsPass(t *testing.T) {
	for name, cfg := range map[string]Config{
		// Simulator bug: when a campaign was discarded, no event reported that to the checkers.
		"campaign discarded without an event": {Seed: 200204, Only: []int{5, 6, 10}},
		// Simulator bug: a delayed row from before a member's restart arrived after peers
		// had forwarded a row from after the restart.
		"row of a previous incarnation": {Seed: 250036, Members: 7, Only: []int{0, 1, 2, 4, 5, 15}},
		// Simulator bug: one membership change kept adding a member that a concurrent change
		// removed.
		"concurrent membership changes": {
			Seed:      600365,
			Rollbacks: 2,
			Options: Options{
				EarlyCommit:       true,
				Audit:             true,
				QuorumReads:       true,
				DataCheck:         true,
				RollbackDetection: true,
			},
			Only: []int{2, 3},
		},
		// Simulator bug: the port refused a frame for one of two followers, and the acknowledgement
		// of the other follower then never reached the engine.
		"frame refused for one of two followers": {
			Seed:      910449,
			Rollbacks: 2,
			Options: Options{
				EarlyCommit:       true,
				Audit:             true,
				QuorumReads:       true,
				DataCheck:         true,
				RollbackDetection: true,
			},
			Only: []int{0, 2, 5, 14, 30, 31},
		},
	} {
		t.Run(name, func(t *testing.T) {
			cfg.Elections = election.On
			cfg.Relays = true
			cfg.Failovers = 2
			if r := run(t, cfg); r.Failed() {
				t.Errorf("%v", r.Failures)
			}
		})
	}
}

// In each of these runs, the audit once suspected an honest member.
func TestAuditSuspectsNobodyInPreviouslyFailingSeeds(t *testing.T) {
	for name, cfg := range map[string]Config{
		"two silences added up to the signing timeout": {Seed: 48, Options: Options{Ordered: true, Strict: true}},
	} {
		cfg.Elections = election.On
		cfg.Failovers = 2
		cfg.Duration = 30 * time.Second
		cfg.Audit = true
		cfg.QuorumReads = true
		cfg.Relays = true
		cfg.EarlyCommit = true
		cfg.Confirm = true
		cfg.Retries = true

		if r := run(t, cfg); r.Failed() {
			t.Errorf("%s: %v", name, r.Failures)
		}
	}
}

func TestPreviouslyFailingSeedsPassWithTheDefaults(t *testing.T) {
	for name, cfg := range map[string]Config{
		"a member with a hung disk misses the change of voters before an election": {Seed: 2023},
	} {
		cfg.Options = engine.Defaults()
		cfg.Failovers = 2

		if r := run(t, cfg); r.Failed() {
			t.Errorf("%s: %v", name, r.Failures)
		}
	}
}
