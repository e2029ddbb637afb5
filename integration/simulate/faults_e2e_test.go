//go:build e2e

package simulate

import (
	"os"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

// singleFaultSeed is a seed in which faults with a random target hit the leader, where their effect
// is visible.
const singleFaultSeed = 3

// runSingleFault runs a schedule that contains only one fault.
func runSingleFault(t *testing.T, kind string, members int) *Report {
	t.Helper()
	cfg := Config{Seed: singleFaultSeed, Members: members, Duration: 25 * time.Second, Proposals: 1, MinFaults: 1}
	cfg.hooks.schedule = func([]Fault) []Fault {
		return []Fault{{Number: 0, Kind: kind, At: 5 * time.Second, For: 4 * time.Second}}
	}
	return run(t, cfg)
}

// Every kind of fault must have a measurable effect, and the cluster must recover from it.
func TestEveryFaultKindHasAnEffect(t *testing.T) {
	members := 5
	calm := Config{Seed: singleFaultSeed, Members: members, Duration: 25 * time.Second, Proposals: 1, Only: []int{}}
	quiet := run(t, calm)
	if quiet.Failed() || quiet.Elections != 1 || quiet.Lost+quiet.Refused+quiet.Restarts > 20 {
		t.Fatalf("without faults: %+v", quiet)
	}

	// Negative control: an event that does nothing must leave the message and write counts
	// unchanged.
	cfg := calm
	cfg.hooks.port = func(c *cluster, _ fabric.MemberID, p fabric.Port) fabric.Port {
		c.net.At(5*time.Second, func() {})
		return p
	}
	if r := run(t, cfg); r.Messages != quiet.Messages || r.Acked != quiet.Acked || r.Hash == quiet.Hash {
		t.Errorf("a no-op event changed the message count from %d to %d", quiet.Messages, r.Messages)
	}

	shows := map[string]func(r *Report) bool{
		"crash":         func(r *Report) bool { return r.Restarts == 1 },
		"crash-leader":  func(r *Report) bool { return r.Restarts == 1 && r.Elections > 1 },
		"power-loss":    func(r *Report) bool { return r.Restarts == members && r.Elections > 1 },
		"pause-leader":  func(r *Report) bool { return r.Elections > 1 },
		"deaf-leader":   func(r *Report) bool { return r.Elections > 1 },
		"quorum-loss":   func(r *Report) bool { return r.Unknown > 0 },
		"constrained":   func(r *Report) bool { return r.Unknown > 0 },
		"membership":    func(r *Report) bool { return r.Reconfigs >= members && r.Snapshots > 0 },
		"transfer":      func(r *Report) bool { return r.Elections > 1 },
		"duplicate":     func(r *Report) bool { return r.Events > quiet.Events+quiet.Events/50 },
		"clock-skew":    func(r *Report) bool { return r.Messages != quiet.Messages },
		"storage-slow":  func(r *Report) bool { return r.Messages != quiet.Messages },
		"storage-stall": func(r *Report) bool { return r.Messages != quiet.Messages },
	}

	for _, k := range kinds {
		t.Run(k.name, func(t *testing.T) {
			r := runSingleFault(t, k.name, members)
			if r.Failed() || r.Faults[k.name] != 1 {
				r.Write(os.Stdout)
				t.Fatal(r.Failures)
			}

			mishaps := func(r *Report) int { return r.Retransmissions + r.Lost + r.Refused + r.Gaps + r.Unknown }
			troubled := func(r *Report) bool { return mishaps(r) > mishaps(quiet) || r.Acked < quiet.Acked }
			if show := shows[k.name]; show != nil {
				troubled = show
			}
			if !troubled(r) {
				r.Write(os.Stdout)
				t.Error("the fault had no measurable effect")
			}
		})
	}
}

// A fault that needs more members than the cluster has must be skipped. Clusters of one or two
// members must recover from all other faults.
func TestSmallClustersSurviveEveryFault(t *testing.T) {
	for _, members := range []int{1, 2} {
		for _, k := range kinds {
			cfg := Config{Seed: 2, Members: members, Duration: 25 * time.Second, Proposals: 1, MinFaults: -1}
			cfg.hooks.schedule = func([]Fault) []Fault {
				return []Fault{{Number: 0, Kind: k.name, At: 5 * time.Second, For: 2 * time.Second}}
			}
			r := run(t, cfg)
			wronglyInjected := k.members > members && r.Faults[k.name] > 0
			if r.Failed() || wronglyInjected {
				t.Errorf("%s, %d members: injected %d times, failures: %v",
					k.name, members, r.Faults[k.name], r.Failures)
			}
		}
	}
}
