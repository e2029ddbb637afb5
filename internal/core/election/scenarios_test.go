package election

import (
	"errors"
	"flag"
	"fmt"
	"hash/fnv"
	"strings"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/dev/sweep"
)

var depth = flag.Int("depth", sweep.Size(3, 5),
	"number of frames after the leader's crash whose delays are enumerated")

// This test enumerates every assignment of the shortest and the longest delay to the first frames
// after the leader's crash. It does so for each phase in which the nominee can crash, with and
// without the transport reporting that crash, and with equal and unequal logs.
func TestElectionRoundsStayBoundedForEveryCombinationOfMessageDelays(t *testing.T) {
	for _, voters := range []int{3, 5} {
		d := *depth
		if voters == 5 {
			d = max(1, d-1)
		}
		n := 0
		for point := range phases + 1 {
			for variant := range 4 {
				for bits := range 1 << d {
					k := scriptedScenario(voters, point, variant, bits, d)
					if variant == 0 {
						// Only equal logs leave a tie, and variant 2 has the IDs break it.
						k.setup.timeout = descendingTimeouts
					}
					if _, err := k.run(); err != nil {
						t.Fatalf("n=%d, crash at %d, variant %d, delays %b: %v", voters, point, variant, bits, err)
					}
					n++
				}
			}
		}
		t.Logf(
			"n=%d: %d elections with %d crash points, reported and silent, equal and unequal logs, and all delays of the first %d frames",
			voters,
			n,
			phases+1,
			d,
		)
	}
}

func scriptedScenario(voters int, point phase, variant, bits, depth int) electionRun {
	k := electionRun{setup: setup{seed: 1, voters: voters, mode: On, preVote: true, checkQuorum: true}, unequal: variant&1 != 0}
	if point < phases {
		k.plan = []crash{{at: point, silent: variant&2 != 0}}
	}
	k.script = make([]time.Duration, depth)
	for i := range k.script {
		if k.script[i] = minDelay; bits>>i&1 != 0 {
			k.script[i] = maxDelay
		}
	}
	return k
}

func TestExhaustiveDelaySearchCatchesBugThatIgnoresLogPositions(t *testing.T) {
	for bits := range 1 << *depth {
		k := scriptedScenario(5, phases, 1, bits, *depth)
		k.setup.tamper = forgetLogs
		if _, err := k.run(); errors.Is(err, errE1) {
			return
		}
	}
	t.Error("the bound on election campaigns (invariant E1) held for every combination of delays although members do not compare logs")
}

// Elections must be safe and live with PreVote and CheckQuorum on or off. The bound on the number
// of campaigns (invariant E1) assumes PreVote, so it is checked only then.
func TestElectionSucceedsWithAnyPreVoteAndCheckQuorumSetting(t *testing.T) {
	for i := range 4 {
		preVote, checkQuorum := i&1 != 0, i&2 != 0
		var y tally
		for seed := range sweep.Size[uint64](30, 150) {
			k := scenario(seed, 5, On)
			k.setup.preVote, k.setup.checkQuorum, k.skipBoundCheck = preVote, checkQuorum, !preVote
			r, err := k.run()
			if err != nil {
				t.Fatalf("PreVote %v, CheckQuorum %v, seed %d: %v", preVote, checkQuorum, seed, err)
			}
			y.add(r)
		}
		t.Logf("PreVote %v, CheckQuorum %v: %v", preVote, checkQuorum, &y)
	}
}

// This test uses slow networks and disks, and members that do not know their log positions, to whose
// elections the bound on the number of campaigns does not apply. Raft must
// still be safe and elect a leader, no message may be held too long, no member may endorse two
// nominees in one election attempt, and the results must be no worse than plain raft's.
func TestElectionsAreNoWorseThanPlainRaftUnderAdverseConditions(t *testing.T) {
	for _, o := range []struct {
		name   string
		change func(*electionRun)
	}{
		{"4 times as slow", func(k *electionRun) { k.setup.slowdown = 4 }},
		{"8 times as slow", func(k *electionRun) { k.setup.slowdown = 8 }},
		{"16 times as slow", func(k *electionRun) { k.setup.slowdown = 16 }},
		{"suddenly 4 times as slow", func(k *electionRun) { k.setup.slowdown, k.setup.sudden = 4, true }},
		{"suddenly 16 times as slow", func(k *electionRun) { k.setup.slowdown, k.setup.sudden = 16, true }},
		{"log positions unknown after restart", func(k *electionRun) { k.setup.unknownPositions = true }},
	} {
		t.Run(o.name, func(t *testing.T) {
			n := max(sweep.Size(30, 100), *trials/4)
			var sum [2]tally
			for i, mode := range []Mode{On, Off} {
				for seed := range uint64(n) {
					k := scenario(seed, 5, mode)
					k.skipBoundCheck, k.plan = true, nil
					o.change(&k)
					r, err := k.run()
					if err != nil {
						t.Fatalf("%v, seed %d: %v", mode, seed, err)
					}
					sum[i].add(r)
				}
				t.Logf("%v: %v", mode, &sum[i])
			}
			on, off := &sum[0], &sum[1]
			_, worst := on.above()
			_, stockWorst := off.above()
			if worst > stockWorst || on.Took > off.Took || !strings.HasPrefix(o.name, "suddenly") && on.beyond(1) > off.beyond(1) {
				t.Errorf("the arbiter needs more campaigns or more time than stock raft")
			}
		})
	}
}

func TestJointAndLearnerConfigurationsElectInOneRound(t *testing.T) {
	for name, conf := range map[string]*raftpb.ConfState{
		"joint":           {Voters: []uint64{1, 2, 3}, VotersOutgoing: []uint64{1, 2, 3, 4, 5}},
		"joint, disjoint": {Voters: []uint64{1, 2, 3}, VotersOutgoing: []uint64{4, 5, 6}},
		"learners":        {Voters: []uint64{1, 2, 3}, Learners: []uint64{4, 5}},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(60) {
				k := scenario(seed, 3, On)
				k.plan, k.setup.conf = nil, conf
				r, err := k.run()
				if err != nil {
					t.Fatalf("seed %d: %v", seed, err)
				}
				if r.campaigns != 1 {
					t.Fatalf("seed %d: %d campaigns, want 1", seed, r.campaigns)
				}
			}
		})
	}
}

// A member that has not restarted can derive its log position from raft's messages alone, without a
// call to Position.
func TestLogPositionsAreDerivedFromRaftMessages(t *testing.T) {
	nominated := 0
	for seed := range uint64(200) {
		k := scenario(seed, 5, On)
		k.plan, k.setup.unknownPositions, k.slow = nil, true, false
		r, err := k.run()
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		if r.seen[EventNominated] > 0 {
			nominated++
		}
	}
	if nominated < 195 {
		t.Errorf("in only %d of 200 elections did the members agree on a candidate in advance", nominated)
	}
}

// Whenever the arbiter considers a position known, raft's log must end within its bounds.
func TestActualLastLogEntryLiesWithinTrackedBounds(t *testing.T) {
	known := 0
	for seed := range uint64(100) {
		k := scenario(seed, 5, On)
		k.setup.unknownPositions, k.skipBoundCheck = true, true
		k.check = func(w *world, n *node) {
			p := &n.arb.raft.position
			if !p.known || n.busy || n.leads || n.arb.raft.role == roleLeader {
				return
			}
			known++
			if at := n.last(); p.highest().less(at) || at.less(p.lower) && len(p.pending) == 0 {
				w.fail("%w: the log of member %d ends at %v, but its arbiter's bounds are %v to %v", errPosition, n.id,
					at, p.lower, p.highest())
			}
		}
		if _, err := k.run(); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
	if known < 10000 {
		t.Errorf("positions were checked only %d times, want at least 10000", known)
	}
}

var errPosition = errors.New("position")

// A leadership transfer must work as it does without an arbiter.
func TestLeadershipTransferTakesOneRound(t *testing.T) {
	for seed := range uint64(40) {
		w := newWorld(setup{seed: seed, voters: 5, mode: On, preVote: seed&1 == 0, checkQuorum: seed&2 == 0, lossy: seed&4 == 0})
		l := w.nodes[0]
		w.at(time.Millisecond, func() { must(l.rn.Campaign()); w.pump(l) })
		w.run(300*time.Millisecond, nil)
		w.counting = true
		l.rn.TransferLeader(4)
		w.pump(l)
		if !w.run(w.now+time.Second, func() bool { n := w.leader(); return n != nil && n.id == 4 }) || w.err() != nil {
			t.Fatalf("seed %d: member 4 did not become leader: %v", seed, w.err())
		}
		if took := w.now - 300*time.Millisecond; len(w.campaigns) != 1 || took > 50*time.Millisecond {
			t.Errorf("seed %d: the transfer took campaigns %v and %v, want one campaign within 50ms", seed, w.campaigns, took)
		}
	}
}

// attack makes one faulty member campaign continuously while a write is proposed every 10ms. It
// returns the number of committed writes.
func attack(mode Mode, typ raftpb.MessageType, seed uint64) (decided int, err error) {
	w := newWorld(setup{seed: seed, voters: 5, mode: mode, preVote: true, checkQuorum: true})
	w.at(time.Millisecond, func() { must(w.nodes[0].rn.Campaign()); w.pump(w.nodes[0]) })
	w.run(300*time.Millisecond, nil)
	before := len(w.committed)
	bad, term := w.nodes[4], uint64(10)
	var strike, write func()
	strike = func() {
		term++
		for _, n := range w.nodes[:4] {
			m := msg(typ, bad.id, n.id, term)
			m.LogTerm, m.Index, m.Context = new(uint64(1)), new(uint64(1)), []byte("CampaignTransfer")
			w.route(bad, m)
		}
		w.at(w.now+20*time.Millisecond, strike)
	}
	write = func() {
		for _, n := range w.nodes {
			if n.leads {
				_ = n.rn.Propose([]byte("x"))
				w.pump(n)
			}
		}
		w.at(w.now+10*time.Millisecond, write)
	}
	strike()
	write()
	w.run(w.now+3*time.Second, nil)
	if mode == On && w.nodes[0].arb.roster.peer(5) == nil {
		return 0, errors.New("the attacker is not in the configuration")
	}
	return len(w.committed) - before, w.err()
}

// Unjustified campaigns are held back, so that writes continue.
func TestWritesContinueDuringCampaignFlood(t *testing.T) {
	for _, typ := range []raftpb.MessageType{raftpb.MsgVote, raftpb.MsgPreVote, raftpb.MsgTimeoutNow} {
		for seed := range uint64(5) {
			on, err := attack(On, typ, seed)
			if err != nil {
				t.Fatal(err)
			}
			off, err := attack(Off, typ, seed)
			if err != nil {
				t.Fatal(err)
			}
			if on < 290 {
				t.Errorf("%v, seed %d: %d of 300 writes with the arbiter, %d without", typ, seed, on, off)
			}
			if typ == raftpb.MsgVote && off > 100 { // As a negative control, the attack must hurt stock raft.
				t.Errorf("%v, seed %d: stock raft committed %d of 300 writes, so the attack is ineffective", typ, seed, off)
			}
			t.Logf("%v, seed %d: %d of 300 writes with the arbiter, %d without", typ, seed, on, off)
		}
	}
}

func TestSimulationIsDeterministic(t *testing.T) {
	course := func() uint64 {
		h := fnv.New64a()
		for seed := range uint64(20) {
			k := scenario(seed, 5, On)
			k.check = func(w *world, n *node) { fmt.Fprint(h, w.now, n.id, n.arb.leader.claim, n.arb.endorser.last) }
			if _, err := k.run(); err != nil {
				t.Fatal(err)
			}
		}
		return h.Sum64()
	}
	if a, b := course(), course(); a != b {
		t.Error("two runs with the same seeds differ")
	}
}
