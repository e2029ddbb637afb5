//go:build e2e

package simulate

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/internal/core/election"
)

// fastFailover is how soon a lost leader must be replaced, unless a leader has recently paused.
const fastFailover = 250 * time.Millisecond

// deafFailover takes its place for a leader that cannot receive. Without clients, that leader expects no
// response until raft's next heartbeat. The longest threshold after jitter and one row follow, and the election.
const deafFailover = (100 + 150 + 17 + 10) * time.Millisecond

// maxJitterThreshold is the highest threshold that jitter alone can cause.
const maxJitterThreshold = 150 * time.Millisecond

// during advances simulated time by d, and then ends the given fault.
func (r *stallRun) during(d time.Duration, end func()) {
	r.net.Advance(d)
	end()
}

// setElections sets the election mode of all members.
func (r *stallRun) setElections(mode election.Mode) {
	for _, m := range r.members {
		m.node.eng.SetMode(m.node.instant(), mode)
		m.node.settle()
	}
}

// leaderFaults are the faults that make a leader unavailable without closing its connections.
var leaderFaults = []struct {
	name  string
	start func(*stallRun) (end func())
}{
	{"paused", func(r *stallRun) func() { return r.faults().pause(r.ordered[0]) }},
	{"partitioned", func(r *stallRun) func() { return r.cutLeader(true, true) }},
	{"cannot send", func(r *stallRun) func() { return r.cutLeader(true, false) }},
	{"cannot receive", func(r *stallRun) func() { return r.cutLeader(false, true) }},
}

// histories are disturbances that precede the loss of the leader. After each of them, the loss must
// still be detected quickly.
var histories = []struct {
	name         string
	rest         time.Duration // between the end of the disturbance and the loss of the leader
	pausesLeader bool          // the disturbance makes the members cautious
	run          func(*stallRun)
}{
	{name: "nothing", rest: 0, run: func(*stallRun) {}},
	{name: "a mixed cluster", rest: 200 * time.Millisecond, run: func(r *stallRun) {
		// As when a voter runs stock etcd, raft's heartbeats are the only regular traffic.
		r.setElections(election.Off)
		r.during(25*time.Second, func() { r.setElections(election.On) })
	}},
	{name: "short pauses of every member", rest: 4 * time.Second, pausesLeader: true, run: func(r *stallRun) {
		for _, d := range []time.Duration{90, 200, 700} {
			for _, m := range r.members {
				r.during(d*time.Millisecond, r.faults().pause(m))
			}
		}
	}},
	{name: "flapping links", rest: 4 * time.Second, pausesLeader: true, run: func(r *stallRun) {
		for i := range time.Duration(6) {
			r.during((200+130*i)*time.Millisecond, r.cutLeader(true, true))
			r.net.Advance(400 * time.Millisecond)
			r.findLeader()
		}
	}},
	{name: "a slow network", rest: 4 * time.Second, run: func(r *stallRun) {
		r.during(8*time.Second, r.alterLinks(func(f *sim.Faults) {
			f.Delay = 80 * time.Millisecond
			f.Jitter = 70 * time.Millisecond
		}))
	}},
	{name: "packet loss", rest: 4 * time.Second, run: func(r *stallRun) {
		r.during(8*time.Second, r.alterLinks(func(f *sim.Faults) { f.Loss = 0.3 }))
	}},
	{name: "frozen disks", rest: 2 * time.Second, run: func(r *stallRun) {
		for i := range r.members {
			r.freeze(i, 0, 3*time.Second)
		}
		r.net.Advance(3 * time.Second)
	}},
	{
		name: "a long partition",
		rest: time.Second,
		run:  func(r *stallRun) { r.during(3*time.Second, r.cutLeader(true, true)) },
	},
	{name: "the restart of half of the followers", rest: time.Second, run: func(r *stallRun) {
		r.during(300*time.Millisecond, r.faults().crash(r.ordered[1:1+len(r.members)/2]...))
	}},
}

// timeToReplace returns how long it takes until a member other than the original leader leads a
// later term.
func (r *stallRun) timeToReplace() time.Duration {
	isSuccessor := func(m *member) bool { return m.node.leads && m.node.term > r.term }

	began := r.net.Now()
	for r.net.Now() < began+5*time.Second && !slices.ContainsFunc(r.ordered[1:], isSuccessor) {
		r.net.Advance(time.Millisecond)
	}
	return r.net.Now() - began
}

// wantLowBaseThresholds checks that nothing but caution would delay the replacement of the leader.
func (r *stallRun) wantLowBaseThresholds() {
	r.t.Helper()
	for _, m := range r.members {
		if got := m.node.eng.Arbiter().State().BaseLeaderSuspectAfter; got > maxJitterThreshold {
			r.t.Errorf("without caution, the threshold of %s is %v, want at most %v", m.id, got, maxJitterThreshold)
		}
	}
}

// outlastCaution waits until the members have forgotten that a leader paused. They must have forgotten all
// other delays already.
func (r *stallRun) outlastCaution() {
	r.t.Helper()
	r.wantLowBaseThresholds()

	r.clients.stop()
	r.net.Advance(election.CautionPeriod)
	r.clients.start()
	r.net.Advance(time.Second)
}

// hasAbandonedAttempt reports whether a follower has endorsed a successor of the present leader before. The
// next election then continues with a later attempt, whose nominee skips terms.
func (r *stallRun) hasAbandonedAttempt() bool {
	return slices.ContainsFunc(r.ordered[1:], func(m *member) bool {
		term, _, _ := r.ordered[0].node.eng.Arbiter().Endorsement(m.id)
		return term == r.term
	})
}

func TestLostLeaderIsReplacedQuicklyAfterEarlierDisturbances(t *testing.T) {
	for i, history := range histories {
		for j, fault := range leaderFaults {
			if silent := len(leaderFaults) - 1; i > 0 && j < silent && j != i%silent {
				continue // Followers cannot tell these faults apart, so one per disturbance is enough.
			}

			members := 3 + 2*(i%2)
			t.Run(fmt.Sprintf("%s/%s/members=%d", history.name, fault.name, members), func(t *testing.T) {
				r := newDetectionRun(t, uint64(j), members)
				history.run(r)
				r.net.Advance(history.rest)
				if history.pausesLeader {
					r.outlastCaution()
				}
				r.findLeader()

				skipsTerms := r.hasAbandonedAttempt()
				end := fault.start(r)
				took := r.timeToReplace()
				limit := fastFailover
				if fault.name == "cannot receive" {
					limit = deafFailover
				}
				t.Log(took)
				if took > limit {
					t.Errorf("the leader was replaced after %v, want at most %v", took, limit)
				}

				want := uint64(1)
				if skipsTerms {
					want = r.newTerms(0)
				}
				r.during(300*time.Millisecond, end)
				if n := r.newTerms(300 * time.Millisecond); n != want {
					t.Errorf("the term rose by %d, want %d", n, want)
				}
			})
		}
	}
}

// A former leader must not mistake its own isolation for a pause of its successor.
func TestIsolatedLeaderKeepsLowThresholdForItsSuccessor(t *testing.T) {
	r := newDetectionRun(t, 0, 3)
	r.during(700*time.Millisecond, r.cutLeader(true, true))
	r.net.Advance(500 * time.Millisecond)

	r.wantLowBaseThresholds()
	if got := r.ordered[0].node.eng.Arbiter().State().LeaderSuspectAfter; got == 0 || got > maxJitterThreshold {
		t.Errorf("the former leader's threshold is %v, want a successor and at most %v", got, maxJitterThreshold)
	}
}

// The failover benchmark repairs each fault after 2.6 s, and then injects the next one.
func TestOutagesThatOutlastRaftsTimerKeepFailoverFast(t *testing.T) {
	r := newDetectionRun(t, 0, 3)
	for _, fault := range slices.Concat(leaderFaults, leaderFaults) {
		r.findLeader()
		end := fault.start(r)
		took := r.timeToReplace()
		if took > deafFailover {
			t.Fatalf("%s: the leader was replaced after %v, want at most %v", fault.name, took, deafFailover)
		}

		r.during(2600*time.Millisecond-took, end)
		r.net.Advance(time.Second)
	}
}

// Whether raft's quorum check has deposed the leader depends on the length of the cut.
func TestClusterHasLeaderSoonAfterAllLinksWereCut(t *testing.T) {
	for length := time.Second; length <= 2*time.Second; length += 250 * time.Millisecond {
		t.Run(length.String(), func(t *testing.T) {
			r := newDetectionRun(t, 0, 3)
			a, b, c := r.ordered[0], r.ordered[1], r.ordered[2]
			all := [][2]*member{{a, b}, {b, a}, {a, c}, {c, a}, {b, c}, {c, b}}
			r.during(length, r.faults().cut(all))

			r.net.Advance(fastFailover)
			if r.leader() == nil {
				t.Errorf("nobody leads %v after a cut of %v", fastFailover, length)
			}
		})
	}
}

// A leader that receives no responses for a while has not necessarily lost its incoming links.
func TestLeaderIsKeptWhenFollowersRespondSlowly(t *testing.T) {
	for name, fault := range map[string]func(*stallRun){
		"all followers pause": func(r *stallRun) {
			for _, m := range r.ordered[1:] {
				r.net.After(700*time.Millisecond, r.faults().pause(m))
			}
		},
		"the disks of all followers freeze": func(r *stallRun) {
			for i := 1; i < len(r.members); i++ {
				r.freeze(i, 0, 800*time.Millisecond)
			}
		},
		"a minority cannot send": func(r *stallRun) { r.faults().cut([][2]*member{{r.ordered[1], r.ordered[0]}}) },
		"the round trip grows to 300 ms": func(r *stallRun) {
			for d := time.Millisecond; d <= 150*time.Millisecond; d += time.Millisecond {
				r.alterLinks(func(f *sim.Faults) { f.Delay = d })
				r.net.Advance(30 * time.Millisecond)
			}
		},
	} {
		for _, members := range []int{3, 5} {
			t.Run(fmt.Sprintf("%s/members=%d", name, members), func(t *testing.T) {
				r := newDetectionRun(t, 0, members)
				fault(r)
				if n := r.newTerms(3 * time.Second); n != 0 {
					t.Errorf("the term rose by %d, want the same leader in the same term", n)
				}
			})
		}
	}
}

// A member that has just started, and does not yet use fast failure detection, must not delay
// elections for longer than raft would.
func TestLeaderOfNewClusterIsReplacedWithinElectionTimeout(t *testing.T) {
	r := newDetectionRun(t, 0, 3)
	r.during(100*time.Millisecond, r.faults().crash(r.members...))
	r.net.Advance(500 * time.Millisecond)
	r.findLeader()
	r.pauseLeader(time.Minute)
	if took := r.timeToReplace(); took < 500*time.Millisecond || took > 1100*time.Millisecond {
		t.Errorf("the leader was replaced after %v, want about one election timeout", took)
	}
}
