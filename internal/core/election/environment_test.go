package election

import (
	"errors"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/dev/sweep"
)

// This file covers conditions that the random scenarios do not generate. Every test checks that a
// leader is elected, that raft stays safe (E2), that no message is held too long (E3) and that no
// member endorses two nominees in one election attempt (E4). The bound on the number of campaigns
// (E1) is checked where its assumptions hold.

// A member that endorses a nominee and then restarts during the election attempt must not endorse
// again in that attempt (E4), whether it is that candidate, in any phase, or another member.
func TestRestartedMemberDoesNotSupportTwoCandidatesInOneElectionAttempt(t *testing.T) {
	for point := range phases + 1 {
		name := "any endorser"
		if point < phases {
			name = point.String()
		}
		t.Run(name, func(t *testing.T) {
			restarts, endorsed := 0, 0
			elections := sweep.Size(20, 80)
			for seed := range uint64(elections) {
				k := restarting(seed, point)
				r, err := k.run()
				if err != nil {
					t.Fatalf("seed %d: %v", seed, err)
				}
				restarts += r.failed + k.quickRestarts - r.quickRestarts
				endorsed += r.seen[EventEndorsed]
			}
			if restarts < elections || endorsed < elections {
				t.Errorf("only %d restarts and %d endorsements in %d elections", restarts, endorsed, elections)
			}
		})
	}
}

// restarting returns an election in which two nominees restart in the given phase. If point equals
// phases, two members restart right after they have endorsed a nominee.
func restarting(seed uint64, point phase) electionRun {
	k := scenario(seed, []int{3, 4, 5}[seed%3], On)
	k.skipBoundCheck, k.plan, k.quickRestarts = true, nil, 2
	if point < phases {
		k.plan, k.quickRestarts = []crash{{at: point, quickRestart: true}, {at: point, quickRestart: true}}, 0
	}
	if seed&1 != 0 { // Restart the leader too, so that all members learn immediately that there is no leader.
		k.before = func(w *world, l *node, at time.Duration) {
			w.at(at+w.between(time.Millisecond, 8*time.Millisecond), func() { w.start(l) })
		}
	}
	return k
}

// This is the negative control: without the wait after startup, a restarted member endorses a
// nominee twice in one election attempt, and the checker must report that (invariant E4).
func TestCheckerCatchesMemberSupportingTwoCandidatesAcrossRestart(t *testing.T) {
	for point := range phases + 1 {
		for seed := range uint64(80) {
			k := restarting(seed, point)
			k.setup.tamper = func(a *Arbiter) { a.startedAt = -time.Hour }
			if _, err := k.run(); errors.Is(err, errE4) {
				return
			}
		}
	}
	t.Error("the checker found no double endorsement (invariant E4) although members endorse right after a restart")
}

// Clocks run at 80 to 120 % of real time. The bound on the number of campaigns (invariant E1) must
// still hold.
func TestElectionRoundsStayBoundedWithClockSkew(t *testing.T) {
	for _, voters := range []int{3, 5, 7} {
		var y tally
		for seed := range uint64(max(sweep.Size(30, 150), *trials/4)) {
			k := scenario(seed, voters, On)
			k.skewed = true
			r, err := k.run()
			if err != nil {
				t.Fatalf("n=%d, seed %d: %v", voters, seed, err)
			}
			y.add(r)
		}
		t.Logf("n=%d: %v", voters, &y)
	}
}

// One direction of some links fails for three seconds, for both rows and raft messages, when the
// leader crashes.
func TestLeaderIsElectedDespiteOneWayLinkFailures(t *testing.T) {
	var on, off tally
	cuts := 0
	for seed := range uint64(max(150, *trials/4)) {
		for _, mode := range []Mode{On, Off} {
			k := scenario(seed, []int{3, 4, 5, 7}[seed%4], mode)
			k.skipBoundCheck, k.plan = true, nil
			k.before = func(w *world, _ *node, at time.Duration) {
				w.at(at-w.between(0, 20*time.Millisecond), func() {
					for _, a := range w.nodes {
						for _, b := range w.nodes {
							if a != b && w.rng.IntN(5) == 0 {
								w.severed[link{from: a.id, to: b.id}] = true
								cuts++
							}
						}
					}
				})
				w.at(at+3*time.Second, func() { clear(w.severed) })
			}
			r, err := k.run()
			if err != nil {
				t.Fatalf("%v, seed %d: %v", mode, seed, err)
			}
			map[Mode]*tally{On: &on, Off: &off}[mode].add(r)
		}
	}
	if cuts < 300 {
		t.Errorf("only %d links were cut, want at least 300", cuts)
	}
	t.Logf("with the arbiter: %v", &on)
	t.Logf("stock raft: %v", &off)
}

// The leader crashes while a configuration change is proposed, partly persisted, committed or
// partly applied. The change demotes, promotes or removes a member, or does several of these
// through a joint configuration.
func TestLeaderIsElectedDuringConfigurationChange(t *testing.T) {
	change := func(typ raftpb.ConfChangeType, id uint64) *raftpb.ConfChangeSingle {
		return &raftpb.ConfChangeSingle{Type: typ.Enum(), NodeId: &id}
	}
	add, drop, learn := raftpb.ConfChangeAddNode, raftpb.ConfChangeRemoveNode, raftpb.ConfChangeAddLearnerNode
	for name, cs := range map[string][]*raftpb.ConfChangeSingle{
		"a learner is promoted":                    {change(add, 6)},
		"a voter becomes a learner":                {change(learn, 2)},
		"a voter is removed":                       {change(drop, 3)},
		"a learner replaces a voter":               {change(add, 6), change(drop, 4)},
		"demotion, removal and promotion together": {change(learn, 1), change(drop, 2), change(add, 6)},
	} {
		t.Run(name, func(t *testing.T) {
			var on, off tally
			applied, partly := 0, 0
			for seed := range uint64(max(60, *trials/8)) {
				for _, mode := range []Mode{On, Off} {
					k := scenario(seed, 5, mode)
					k.skipBoundCheck, k.plan = true, nil
					k.setup.conf = &raftpb.ConfState{Voters: []uint64{1, 2, 3, 4, 5}, Learners: []uint64{6}}
					k.before = func(w *world, l *node, at time.Duration) {
						w.at(at-w.between(0, 10*time.Millisecond), func() {
							_ = l.rn.ProposeConfChange(&raftpb.ConfChangeV2{Changes: cs})
							w.pump(l)
						})
						w.at(at, func() {
							if w.changed > 0 && w.changed < len(w.nodes) {
								partly++
							}
						})
					}
					r, err := k.run()
					if err != nil {
						t.Fatalf("%v, seed %d: %v", mode, seed, err)
					}
					applied += r.change
					map[Mode]*tally{On: &on, Off: &off}[mode].add(r)
				}
			}
			if applied < 60 || partly < 5 {
				t.Errorf("changes were applied %d times and partly applied in %d elections, want at least 60 and 5", applied, partly)
			}
			t.Logf("with the arbiter: %v", &on)
			t.Logf("stock raft: %v", &off)
		})
	}
}

// On a slow network too, an election must take at most one campaign plus one per failed candidate
// (invariant E1).
func TestElectionRoundsStayBoundedOnSlowNetworks(t *testing.T) {
	for _, slow := range []int{4, 16} {
		var y tally
		for seed := range uint64(max(80, *trials/8)) {
			k := scenario(seed, []int{5, 7}[seed%2], On)
			k.setup.slowdown = slow
			r, err := k.run()
			if err != nil {
				t.Fatalf("%d times as slow, seed %d: %v", slow, seed, err)
			}
			y.add(r)
		}
		if y.Campaigns[0][1] == y.Elections {
			t.Error("no election had a failing nominee")
		}
		t.Logf("%d times as slow: %v", slow, &y)
	}
}
