package election

import (
	"slices"
	"testing"
	"time"
)

// stallFollowers makes the n followers with the lowest IDs unable to apply. With equal logs, they would
// be the preferred nominees.
func stallFollowers(w *world, leader *node, n int) {
	followers := slices.DeleteFunc(slices.Clone(w.nodes), func(m *node) bool { return m == leader })
	for _, follower := range followers[:n] {
		follower.arb.SetHealth(Health{CannotApply: true})
	}
}

// handOver stands in for the engine, and transfers leadership to a voter that has caught up and can apply.
func (n *node) handOver() {
	for _, p := range n.arb.roster.peers {
		if seen := n.arb.Prospect(p.id); seen.Voter && seen.Match != 0 && !seen.Stalled && !seen.Unsteady {
			n.arb.HandedOver()
			n.rn.TransferLeader(uint64(p.id))
			return
		}
	}
}

func TestMemberThatCannotApplyIsElectedOnlyIfNoOtherCanWin(t *testing.T) {
	for _, tc := range []struct{ voters, stalled int }{
		{voters: 3, stalled: 1},
		{voters: 3, stalled: 2},
		{voters: 5, stalled: 1},
		{voters: 5, stalled: 3},
		{voters: 5, stalled: 4},
	} {
		for seed := range uint64(30) {
			allStalled := tc.stalled == tc.voters-1
			run := scenario(seed, tc.voters, On)
			run.plan = nil
			run.unequal = false
			run.slow = false

			var w *world
			run.before = func(started *world, leader *node, _ time.Duration) {
				w = started
				stallFollowers(w, leader, tc.stalled)
			}

			// Raft's own timers replace a silent leader if no follower can apply.
			run.skipBoundCheck = allStalled && run.silent
			result, err := run.run()
			if err != nil {
				t.Fatalf("%+v, seed %d: %v", tc, seed, err)
			}
			if w.leader().arb.raft.health.CannotApply && !allStalled {
				t.Errorf("%+v, seed %d: the new leader cannot apply", tc, seed)
			}

			limit := raftElect * raftTick / 2
			if run.skipBoundCheck {
				limit = 2 * raftElect * raftTick
			}
			if result.took > limit {
				t.Errorf("%+v, seed %d: the election took %v, want at most %v", tc, seed, result.took, limit)
			}
		}
	}
}

func TestStalledMemberWithLongestLogHandsOverAfterItsElection(t *testing.T) {
	elected := 0
	for _, voters := range []int{3, 5} {
		for seed := range uint64(30) {
			run := scenario(seed, voters, On)
			run.plan = nil
			run.unequal = true
			run.skipBoundCheck = true // The transfer is a second campaign.

			var w *world
			run.before = func(started *world, leader *node, _ time.Duration) {
				w = started
				stallFollowers(w, leader, 1)
			}
			if _, err := run.run(); err != nil {
				t.Fatalf("%d voters, seed %d: %v", voters, seed, err)
			}

			w.run(w.now+2*time.Second, nil)
			if w.err() != nil || w.leader().arb.raft.health.CannotApply {
				t.Errorf("%d voters, seed %d: the leader cannot apply, or the run failed: %v", voters, seed, w.err())
			}
			for _, id := range w.leaders {
				if w.node(id).arb.raft.health.CannotApply {
					elected++
				}
			}
		}
	}
	if elected == 0 {
		t.Error("the stalled member was never elected, so nothing was tested")
	}
}

func TestDamagedMemberIsLastResortButLeavesTransferToItsCaller(t *testing.T) {
	for _, hasLongestLog := range []bool{false, true} {
		leads := 0
		for seed := range uint64(30) {
			run := scenario(seed, 3, On)
			run.plan = nil
			run.unequal = hasLongestLog

			var w *world
			var damaged *node
			run.before = func(started *world, leader *node, _ time.Duration) {
				w = started
				damaged = w.nodes[slices.IndexFunc(w.nodes, func(n *node) bool { return n != leader })]
				damaged.arb.SetHealth(Health{ShouldNotLead: true})
			}
			if _, err := run.run(); err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}

			w.run(w.now+2*time.Second, nil)
			if w.leader() == damaged {
				leads++
			}
		}
		if (leads > 0) != hasLongestLog {
			t.Errorf("with unequal logs (%v), the damaged member leads after %d runs", hasLongestLog, leads)
		}
	}
}

// stableWorld returns a cluster of three whose leader was elected a second ago.
func stableWorld() (*world, *node) {
	w := newWorld(setup{seed: 1, voters: 3, mode: On, preVote: true, checkQuorum: true})
	leader := w.nodes[0]
	w.at(time.Millisecond, func() {
		must(leader.rn.Campaign())
		w.pump(leader)
	})
	w.run(time.Second, nil)
	return w, leader
}

func TestLeaderThatStallsAfterItsElectionStays(t *testing.T) {
	w, leader := stableWorld()
	leader.arb.SetHealth(Health{CannotApply: true})
	w.run(w.now+3*time.Second, nil)

	if w.leader() != leader {
		t.Error("the leader was replaced")
	}
}

func TestTransferToStalledMemberIsNotUndone(t *testing.T) {
	w, leader := stableWorld()
	successor := w.nodes[1]
	successor.arb.SetHealth(Health{CannotApply: true})

	leader.rn.TransferLeader(successor.id)
	w.pump(leader)
	w.run(w.now+3*time.Second, nil)

	if w.leader() != successor {
		t.Error("the successor does not lead")
	}
}

func TestPausedLeaderIsNotReplacedByMemberThatCannotApply(t *testing.T) {
	for stalled, wantReplaced := range map[int]bool{1: true, 2: false} {
		w, leader := stableWorld()
		stallFollowers(w, leader, stalled)
		leader.pausedUntil = w.now + 700*time.Millisecond
		w.run(w.now+3*time.Second, nil)

		if err := w.err(); err != nil {
			t.Fatal(err)
		}
		if replaced := w.leader() != leader; replaced != wantReplaced {
			t.Errorf("with %d stalled followers, leader replaced = %v, want %v", stalled, replaced, wantReplaced)
		}
	}
}
