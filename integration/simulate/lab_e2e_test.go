//go:build e2e

package simulate

import (
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/integration/rig/timeline"
	"github.com/raftdv/dv/internal/core/election"
)

var crashLeaderStep = timeline.Step{Fault: timeline.Crash, Target: timeline.Leader}

func labOf(t testing.TB, steps ...timeline.Step) Lab {
	m, err := sim.ModelByName("ethernet")
	if err != nil {
		t.Fatal(err)
	}

	return Lab{
		Link:        m,
		Heartbeat:   100 * time.Millisecond,
		Election:    time.Second,
		PreVote:     true,
		CheckQuorum: true,
		RowAcks:     true,
		Retransmit:  true,
		Timeline:    steps,
		WarmUp:      time.Second,
		Rate:        60,
		Size:        64,
	}
}

func TestLabValidateListsAllErrors(t *testing.T) {
	l := labOf(t, timeline.Step{Fault: "nonsense"})
	l.Election = 150 * time.Millisecond
	l.Loss = 2
	l.Rate = 0

	err := l.Validate()
	for _, want := range []string{"nonsense", "multiple of Heartbeat", "Loss", "Rate"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error does not contain %q: %v", want, err)
		}
	}
}

func BenchmarkLab(b *testing.B) {
	l := labOf(b, crashLeaderStep)
	l.Rate = 40
	l.WarmUp = 300 * time.Millisecond
	for seed := uint64(0); b.Loop(); seed++ {
		cfg := Config{
			Seed:     seed,
			Members:  5,
			Duration: 500 * time.Millisecond,
			Options:  Options{Elections: election.On, Relays: true},
		}
		if _, err := RunLab(cfg, l); err != nil {
			b.Fatal(err)
		}
	}
}

// A minority of followers must lag by Skew entries when the fault is injected.
func TestLogSkewSettingMakesMinorityOfFollowersLag(t *testing.T) {
	for _, skew := range []int{0, 30} {
		for seed := range uint64(3) {
			l := labOf(t, crashLeaderStep)
			l.Skew = skew
			lag := make([]int, 5)
			cfg := Config{Seed: seed, Members: 5, Duration: time.Second, hooks: hooks{beforeFault: func(c *cluster) {
				most := uint64(0)
				for i, m := range c.members {
					last := uint64(0)
					if n := len(m.disk.entries); n > 0 {
						last = m.disk.entries[n-1].GetIndex()
					}
					lag[i] = -int(last)
					most = max(most, last)
				}
				for i := range lag {
					lag[i] += int(most)
				}
			}}}

			if r, err := RunLab(cfg, l); err != nil || len(r.Failures) > 0 {
				t.Fatalf("%+v, %v", r, err)
			}

			late := 0
			for _, n := range lag {
				if n >= 30 {
					late++
				}
			}
			if want := min(skew, 2); late != want {
				t.Errorf("skew %d, seed %d: members lag by %v, want two of them by 30 or more: %v",
					skew, seed, lag, skew > 0)
			}
		}
	}
}

// A cluster that is too large for coordinated elections must fall back to raft's elections.
func TestRunLabFallsBackToRaftElectionsInLargeClusters(t *testing.T) {
	l := labOf(t, crashLeaderStep)
	l.Rate = 5
	l.WarmUp = 300 * time.Millisecond
	r, err := RunLab(Config{
		Seed:     1,
		Members:  35,
		Duration: 3 * time.Second,
		Options:  Options{Elections: election.On, Relays: true},
	}, l)
	if err != nil {
		t.Fatal(err)
	}
	if len(r.Failures) > 0 {
		t.Errorf("Failures = %v, want none", r.Failures)
	}
	if !r.HasLeader {
		t.Error("the cluster has no leader at the end")
	}
	if r.Elections != 1 {
		t.Errorf("Elections = %d, want 1", r.Elections)
	}

	if _, err := RunLab(Config{Members: 102}, l); err == nil || !strings.Contains(err.Error(), "102") {
		t.Errorf("RunLab() with 102 members = %v, want an error", err)
	}
}

func TestCrashesStrikeNomineesInEveryPhase(t *testing.T) {
	for _, phase := range timeline.Phases() {
		for _, mode := range []election.Mode{election.Off, election.On} {
			nominees := timeline.Step{Fault: timeline.Crash, Target: timeline.Nominee, Phase: phase, Count: 2}
			cfg := Config{Seed: 4, Members: 7, Duration: 6 * time.Second, Options: Options{Elections: mode}}
			var c *cluster
			cfg.hooks.beforeFault = func(running *cluster) { c = running }

			r, err := RunLab(cfg, labOf(t, crashLeaderStep, nominees))
			if err != nil || len(r.Failures) > 0 || !r.HasLeader {
				t.Fatalf("%s, arbiter %v: %+v, %v", phase, mode, r, err)
			}
			if alive := len((&injection{c: c}).alive()); alive != 4 || timeline.Missed(r.Faults) != 0 {
				t.Errorf("%s, arbiter %v: %d members run and %d faults were missed, want 4 and 0",
					phase, mode, alive, timeline.Missed(r.Faults))
			}
		}
	}
}

func TestPanicInTrialIsReportedAsFailure(t *testing.T) {
	var cfg Config
	cfg.hooks.beforeFault = func(*cluster) { panic("planted") }

	r, err := RunLab(cfg, labOf(t))
	if err != nil || len(r.Failures) != 1 {
		t.Errorf("RunLab() = %+v, %v, want one failure", r, err)
	}
}

func TestLastingPartitionOfAnExperimentViolatesNoInvariant(t *testing.T) {
	l := labOf(t,
		timeline.Step{Fault: timeline.Partition, Target: timeline.Leader},
		timeline.Step{Fault: timeline.Partition, Target: timeline.Follower})
	cfg := Config{Members: 3, Duration: 2 * maxLeaderlessTimeouts * l.Election, Options: Options{RollbackDetection: true}}
	if r, err := RunLab(cfg, l); err != nil || len(r.Failures) > 0 {
		t.Errorf("the trial has the failures %v and the error %v", r.Failures, err)
	}
}
