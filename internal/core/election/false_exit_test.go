package election

import (
	"fmt"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// tell passes an input about the member subject to the arbiters of the given nodes.
func (w pausingWorld) tell(nodes []*node, input func(*Arbiter, time.Duration, fabric.MemberID), subject *node) {
	for _, n := range nodes {
		input(n.arb, w.clock(n), fabric.MemberID(subject.id))
		w.act(n)
	}
}

// disconnect cuts the leader off from the given followers for the time d. Both sides learn of that by report.
func (w pausingWorld) disconnect(
	followers []*node, report func(*Arbiter, time.Duration, fabric.MemberID), d time.Duration,
) {
	leader := w.leader()
	for _, n := range followers {
		w.severed[link{from: leader.id, to: n.id}] = true
		w.severed[link{from: n.id, to: leader.id}] = true
	}
	w.wait(5 * ms) // What is in flight arrives.

	w.tell(followers, report, leader)
	for _, n := range followers {
		w.tell([]*node{leader}, report, n)
	}
	w.write(followers[0])
	w.wait(d)

	clear(w.severed)
	w.connect(leader)
}

func (w pausingWorld) restartProxy(d time.Duration) {
	w.disconnect(w.followers(), (*Arbiter).Exited, d)
}

// doubters returns the number of members that doubt exits.
func (w pausingWorld) doubters() (count int) {
	for _, n := range w.nodes {
		if n.arb.State().FalseExit != (FalseExit{}) {
			count++
		}
	}
	return count
}

// proxyRestarts restarts the proxy of whoever leads six times, and returns the number of elections.
func (w pausingWorld) proxyRestarts(length, interval time.Duration) (elections int) {
	before := len(w.leaders)
	for range 6 {
		w.restartProxy(length)
		w.wait(interval)
	}
	return len(w.leaders) - before
}

// forgetFalseExits makes an arbiter believe every exit, like one of an older version.
func forgetFalseExits(a *Arbiter) { a.detector.pauses.falseExit = pause{} }

func TestProxyRestartsCauseOneElection(t *testing.T) {
	for _, leaderTimeout := range []time.Duration{0, time.Second} {
		for seed := range uint64(8) {
			t.Run(fmt.Sprintf("LeaderTimeout=%v/seed=%d", leaderTimeout, seed), func(t *testing.T) {
				s := setup{seed: seed, voters: 3 + 2*int(seed%2), lossy: seed >= 4, cfg: Config{LeaderTimeout: leaderTimeout}}
				if n := newPausingWorld(t, s).proxyRestarts(200*ms, 7*time.Second); n != 1 {
					t.Errorf("there were %d elections, want 1", n)
				}

				s.tamper = forgetFalseExits
				if n := newPausingWorld(t, s).proxyRestarts(200*ms, 7*time.Second); n != 6 {
					t.Errorf("without doubt there were %d elections, want 6", n)
				}
			})
		}
	}
}

func TestRisingProxyRestartsCauseAtMostTwoElections(t *testing.T) {
	for seed := range uint64(4) {
		w := newPausingWorld(t, setup{seed: seed, voters: 3 + 2*int(seed%2), lossy: seed >= 2})
		if n := w.risingInterruptions(pausingWorld.restartProxy); n > 2 {
			t.Errorf("seed %d: there were %d elections, want at most two", seed, n)
		}
	}
}

func TestMemberThatBelievesExitsDoesNotOverruleDoubt(t *testing.T) {
	for id := fabric.MemberID(1); id <= 3; id++ {
		w := newPausingWorld(t, setup{voters: 3, tamper: func(a *Arbiter) {
			if a.cfg.Self == id {
				forgetFalseExits(a)
			}
		}})

		// The only member that doubts after the first election may be the next leader.
		if n := w.proxyRestarts(200*ms, 7*time.Second); n > 2 {
			t.Errorf("member %s believes every exit: there were %d elections, want at most two", id, n)
		}
	}
}

func TestDoubtedExitRenewsDoubt(t *testing.T) {
	w := newPausingWorld(t, setup{voters: 3, cfg: Config{LeaderTimeout: time.Second}})
	w.restartProxy(200 * ms)
	w.wait(10 * time.Minute)
	leader := w.leader()
	w.restartProxy(200 * ms)
	w.wait(10 * time.Minute)

	var most FalseExit
	for _, n := range w.followers() {
		if d := n.arb.State().FalseExit; d.Age > most.Age {
			most = d
		}
	}
	if most.Member != fabric.MemberID(leader.id) || most.Age.Round(time.Minute) != 20*time.Minute {
		t.Errorf("the doubt is %+v, want one that is 20m old and names member %d", most, leader.id)
	}

	w.wait(most.Remaining + time.Second)
	if took := w.failover(w.followers()...); took > 30*ms {
		t.Errorf("the failover took %v after the doubt had ended, want at most 30ms", took)
	}
}

// The exit is reported only after a redial, which can take longer than the election that the silence causes.
func TestExitThatIsReportedAfterTheElectionCounts(t *testing.T) {
	w := newPausingWorld(t, setup{voters: 3})
	leader := w.leader()
	followers := w.followers()
	w.isolate(150 * ms)
	w.tell(followers, (*Arbiter).Exited, leader)
	w.connect(leader)
	w.wait(time.Second)

	if n := w.doubters(); n != 2 {
		t.Errorf("%d members doubt exits, want 2", n)
	}
}

func TestCrashIsNoSlowerThanInRaftWhileExitsAreDoubted(t *testing.T) {
	for seed := range uint64(20) {
		w := newPausingWorld(t, setup{seed: seed, voters: 3 + 2*int(seed%2)})
		w.restartProxy(600 * ms)
		w.wait(5*time.Second + w.between(0, time.Second))

		// Plain raft needs at least the first timer that fires.
		var timedOutAt time.Duration
		for _, n := range w.followers() {
			n.intercept = func(m *raftpb.Message) bool {
				if timedOutAt == 0 && m.GetType() == raftpb.MsgPreVote {
					timedOutAt = w.now
				}
				return false
			}
		}
		began := w.now
		took := w.failover(w.followers()...)

		// Raft ignores a pre-vote that comes before the voter's own election timeout.
		earliest := max(timedOutAt-began, time.Second)
		if took < 800*ms || took > earliest+quickFailover {
			t.Errorf("seed %d: the failover took %v, and raft would have begun its election after %v", seed, took, earliest)
		}
	}
}

func TestCertainFailureIsNeverDoubted(t *testing.T) {
	w := newPausingWorld(t, setup{voters: 3})
	w.restartProxy(600 * ms)
	w.wait(5 * time.Second)

	leader := w.leader()
	followers := w.followers()
	w.crash(leader, true)
	w.tell(followers, (*Arbiter).Down, leader)
	w.wait(30 * ms)
	if w.leader() == nil {
		t.Error("the leader has no successor after 30ms")
	}
}

func TestOtherFaultsCauseNoDoubt(t *testing.T) {
	for name, fault := range map[string]func(pausingWorld){
		"pause":     func(w pausingWorld) { w.pause(600 * ms) },
		"isolation": func(w pausingWorld) { w.isolate(600 * ms) },
		"certain failure": func(w pausingWorld) {
			w.disconnect(w.followers(), (*Arbiter).Down, 200*ms)
		},
		"exit that one follower sees": func(w pausingWorld) {
			w.disconnect(w.followers()[:1], (*Arbiter).Exited, 200*ms)
		},
		"restart": func(w pausingWorld) {
			leader := w.leader()
			w.failover(w.followers()...)
			w.start(leader)
		},
		"restart that is reported late": func(w pausingWorld) {
			leader := w.leader()
			followers := w.followers()
			w.crash(leader, true)
			w.start(leader)
			w.wait(2 * ms)
			w.tell(followers, (*Arbiter).Exited, leader)
			w.connect(leader)
		},
		"row that outlives its process": func(w pausingWorld) {
			leader := w.leader()
			last := &fabric.Row{
				Owner:       fabric.MemberID(leader.id),
				Incarnation: leader.incarnation,
				Version:     leader.version + 1,
				Sections:    leader.arb.AppendSection(nil),
			}
			followers := w.followers()
			w.failover(followers...)
			w.wait(100 * ms)
			for _, n := range followers {
				w.takeRow(n, last)
			}
		},
	} {
		w := newPausingWorld(t, setup{voters: 3})
		fault(w)
		w.wait(3 * time.Second)

		if n := w.doubters(); n > 0 {
			t.Errorf("%s: %d members doubt exits, want none", name, n)
		}
	}
}
