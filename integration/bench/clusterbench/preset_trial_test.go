//go:build e2e

package clusterbench

import (
	"errors"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/timeline"
	"github.com/raftdv/dv/internal/dev/testenv"
)

// This test uses real clusters, one on loopback and one on emulated links.
func TestInjectedLeaderFaultIsFollowedByObservedElection(t *testing.T) {
	p := programs(t)
	for _, cfg := range []TrialConfig{
		{System: Stock, Timeline: timeline.Timeline{{Fault: timeline.Kill, Target: timeline.Leader}}},
		{System: DV, RTT: 2 * time.Millisecond, Timeline: timeline.Timeline{
			{Fault: timeline.Crash, Target: timeline.Leader},
			// This fault lasts until the end, because it counts as missed unless it delays a sync.
			{Fault: timeline.SlowDisk, Target: timeline.Nominee, Phase: timeline.AtVictory, Delay: time.Millisecond},
		}},
	} {
		t.Run(cfg.System, func(t *testing.T) {
			cfg.Programs = p
			cfg.Members = 3
			cfg.WarmUp = time.Second
			cfg.Duration = 4 * time.Second
			cfg.Rate = 100

			r, err := RunTrial(t.Context(), cfg)
			if errors.Is(err, ErrUnavailable) {
				testenv.SkipOrFail(t, err.Error(), testenv.TUN()...)
			}
			if err != nil {
				t.Fatal(err)
			}
			checkCleanedUp(t, p.Dir)

			elected := r.Elections >= 1 && r.Terms >= 1 && r.TimeToLeader > 0 && r.TimeToLeader <= cfg.Duration
			recovered := r.Outages.Longest > 0 && r.Acked > 0 && r.Led
			if !elected || !recovered || timeline.Missed(r.Faults) != 0 {
				t.Errorf("RunTrial() = %+v, want all injections, an outage, an election and a recovery", r)
			}
		})
	}
}

// Only the first leader's exit causes an election, whose votes must then cross the distance. The cut makes
// the trial shape its links again.
func TestTrialHasItsFirstLeaderAndItsDistances(t *testing.T) {
	const distance = 200 * time.Millisecond

	r, err := RunTrial(t.Context(), TrialConfig{
		Programs:    programs(t),
		System:      DV,
		Members:     3,
		Distances:   timeline.Distances{{A: []int{0, 1}, B: []int{2}, RTT: distance}},
		FirstLeader: "m2",
		Timeline:    timeline.Timeline{{Fault: timeline.Cut, Target: "m3->m2"}, {Fault: timeline.Kill, Target: "m2"}},
		Duration:    4 * time.Second,
		Rate:        100,
	})
	if errors.Is(err, ErrUnavailable) {
		testenv.SkipOrFail(t, err.Error(), testenv.TUN()...)
	}
	if err != nil {
		t.Fatal(err)
	}

	if r.TimeToLeader < distance {
		t.Errorf("RunTrial() = %+v, want an election that takes at least %v", r, distance)
	}
}

// The survivors' link is too slow for them to agree on a nominee within an election timeout. Slow disks would not do:
// members that are already syncing when the leader fails abstain, and so have no election to give up.
func TestTrialCountsTheElectionThatArbitersGaveUp(t *testing.T) {
	r, err := RunTrial(t.Context(), TrialConfig{
		Programs: programs(t),
		System:   DV,
		Members:  3,
		Timeline: timeline.Timeline{
			{Fault: timeline.Delay, Target: "follower<->other-follower", Delay: 1500 * time.Millisecond},
			{Fault: timeline.Crash, Target: timeline.Leader, At: 2 * time.Second},
		},
		Duration: 8 * time.Second,
		Rate:     20,
	})
	if errors.Is(err, ErrUnavailable) {
		testenv.SkipOrFail(t, err.Error(), testenv.TUN()...)
	}
	if err != nil {
		t.Fatal(err)
	}

	if r.GaveUp != 1 {
		t.Errorf("RunTrial() = %+v, want one election that was given up", r)
	}
}
