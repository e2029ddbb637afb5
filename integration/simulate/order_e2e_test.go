//go:build e2e

package simulate

import (
	"flag"
	"fmt"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/dev/sweep"
)

var orderSeeds = flag.Uint64("order-seeds", sweep.Size[uint64](1, 3), "seeds for each scenario of ordered delivery")

// The sample omits seed 0, which writes large entries and is several times as slow.
var firstOrderSeed = sweep.Size[uint64](1, 0)

// An orderRun is a cluster under load with ordered delivery and the timers of etcd-dv. Only raft
// sends ordered frames.
type orderRun struct{ *stallRun }

// forOrderRuns calls f for several seeds with three and with five members.
func forOrderRuns(t *testing.T, relays bool, f func(*testing.T, orderRun)) {
	for _, members := range []int{3, 5} {
		for i := range *orderSeeds {
			seed := firstOrderSeed + i
			t.Run(fmt.Sprintf("members=%d/seed=%d", members, seed), func(t *testing.T) {
				f(t, newOrderRun(t, seed, members, relays))
			})
		}
	}
}

func newOrderRun(t *testing.T, seed uint64, members int, relays bool) orderRun {
	cfg := Config{
		Seed:    2 * seed,
		Members: members,
		Options: Options{Elections: election.On, Relays: relays, Ordered: true},
		Trace:   func(at time.Duration, what string) { t.Logf("%14v  %s", at, what) },
	}
	cfg.hooks.noSynthetic = true

	// As in etcd-dv, a frame is much larger than raft's largest append.
	cfg.hooks.network = func(n *sim.Config) {
		n.MaxFrame = 4 * maxSizePerMsg
		n.QueueBytes = 2 * n.MaxFrame
	}

	r := orderRun{stallRun: &stallRun{cluster: clusterOf(t, cfg), t: t}}
	r.clients.start()
	r.net.Advance(5*time.Second + time.Duration(seed)*13*time.Millisecond)
	r.findLeader()
	r.wantView(members)
	r.wantNoEpisode()
	return r
}

// view returns the number and the size of the leader's view.
func (r orderRun) view() (number uint64, size int) {
	r.t.Helper()
	v := r.mustLead(r.t).node.bypasses.view
	if v == nil {
		r.t.Fatalf("at %v, the leader belongs to no view", r.net.Now())
	}
	return v.Number, len(v.Members)
}

func (r orderRun) wantView(size int) {
	r.t.Helper()
	if number, got := r.view(); got != size {
		r.t.Errorf("at %v, the leader's view %d has %d members, want %d", r.net.Now(), number, got, size)
	}
}

// awaitView advances time until the leader's view has the given size, for at most limit.
func (r orderRun) awaitView(size int, limit time.Duration) {
	r.t.Helper()
	for end := r.net.Now() + limit; r.net.Now() < end; r.net.Advance(10 * time.Millisecond) {
		if _, got := r.view(); got == size {
			return
		}
	}
	r.wantView(size)
}

// wantNoEpisode fails the test if any member has bypassed the order, or if a checker has failed. One of
// them limits how long messages wait.
func (r orderRun) wantNoEpisode() {
	r.t.Helper()
	r.wantEpisodes(0)
}

// wantEpisodes is like wantNoEpisode, but expects the given number of episodes.
func (r orderRun) wantEpisodes(want int) {
	r.t.Helper()
	if n := r.report.BypassEpisodes; n != want {
		r.t.Errorf("until %v there were %d episodes of bypassing, want %d", r.net.Now(), n, want)
	}
	if r.report.Failed() {
		r.t.Fatalf("checks failed: %v", r.report.Failures)
	}
}

// write proposes an entry at the leader, and fails the test unless it is applied within limit. It
// must be ordered too, unless there has been an episode of bypassing.
func (r orderRun) write(limit time.Duration) {
	r.t.Helper()
	n := r.mustLead(r.t).node
	last, err := n.log.LastIndex()
	n.must(err)
	n.must(n.rn.Propose(nil))
	n.settle()

	before := r.report.OrderedMessages
	r.net.Advance(limit)
	if r.report.OrderedMessages == before && r.report.BypassEpisodes == 0 {
		r.t.Errorf("at %v, a write has not been ordered for %v", r.net.Now(), limit)
	}
	if n.applied <= last {
		r.t.Errorf("at %v, a write has not been applied for %v", r.net.Now(), limit)
	}
}

// wantOrderedWrites checks that clients are served, with messages in the order, for the next second.
func (r orderRun) wantOrderedWrites() {
	r.t.Helper()
	before := r.report
	r.net.Advance(time.Second)

	acked := r.report.Acked - before.Acked
	messages := r.report.OrderedMessages - before.OrderedMessages
	if acked == 0 || messages < acked {
		r.t.Errorf("in the second before %v, %d writes took %d ordered messages", r.net.Now(), acked, messages)
	}
}

// cutBetween cuts both directions of the link between two members of r.ordered.
func (r orderRun) cutBetween(a, b int) (end func()) {
	return r.faults().cut([][2]*member{{r.ordered[a], r.ordered[b]}, {r.ordered[b], r.ordered[a]}})
}

// slowBetween adds a delay to both directions of the link between two members of r.ordered.
func (r orderRun) slowBetween(a, b int, delay time.Duration) (end func()) {
	f := r.base
	f.Delay += delay
	r.ordered[a].node.must(r.net.SetLink(r.ordered[a].id, r.ordered[b].id, f))
	r.ordered[a].node.must(r.net.SetLink(r.ordered[b].id, r.ordered[a].id, f))
	return r.relink
}

func TestLeaderIsReplacedInOneRoundWithoutBypassingOrder(t *testing.T) {
	for name, fault := range map[string]func(orderRun) (end func()){
		"kill":  func(r orderRun) func() { return r.faults().crash(r.ordered[0]) },
		"pause": func(r orderRun) func() { return r.faults().pause(r.ordered[0]) },
	} {
		t.Run(name, func(t *testing.T) {
			forOrderRuns(t, true, func(t *testing.T, r orderRun) {
				end := fault(r)
				if took := r.timeToReplace(); took > fastFailover {
					t.Errorf("the leader was replaced after %v, want at most %v", took, fastFailover)
				}
				r.net.Advance(2 * time.Second)
				r.wantView(len(r.members) - 1)
				r.wantOrderedWrites()
				r.wantNoEpisode()

				end()
				if n := r.newTerms(4 * time.Second); n != 1 {
					t.Errorf("the term rose by %d, want 1", n)
				}
				r.wantView(len(r.members))
				r.wantOrderedWrites()
				r.wantNoEpisode()
			})
		})
	}
}

func TestCautiousMembersDoNotBypassOrder(t *testing.T) {
	for _, fault := range leaderFaults {
		t.Run(fault.name, func(t *testing.T) {
			forOrderRuns(t, true, func(t *testing.T, r orderRun) {
				r.pauseLeader(600 * time.Millisecond)
				r.net.Advance(5 * time.Second)
				r.findLeader()

				r.during(600*time.Millisecond, fault.start(r.stallRun))
				if n := r.newTerms(5 * time.Second); n != 0 {
					t.Errorf("a short fault raised the term by %d", n)
				}
				r.wantView(len(r.members))

				// A leader bypasses the order if one of its frames is unacknowledged for half an election
				// timeout. That does not depend on caution, and its followers must not do so.
				episodes := 0
				missesAcks := fault.name == "partitioned" || fault.name == "cannot receive"
				if missesAcks && r.ordered[0].node.bypasses.observed > 0 {
					episodes = 1
				}
				r.wantEpisodes(episodes)

				fault.start(r.stallRun)
				if took, limit := r.timeToReplace(), 2*time.Second+fastFailover; took > limit {
					t.Errorf("the leader was replaced after %v, want at most %v", took, limit)
				}
				r.net.Advance(2 * time.Second)
				r.wantOrderedWrites()
				r.wantEpisodes(episodes)
			})
		})
	}
}

// The leader is paused while it holds an append for the next view. When it resumes, its timer fires
// before it has learned of its successor.
func TestDeposedLeaderDiscardsHeldAppendsAfterPause(t *testing.T) {
	forOrderRuns(t, true, func(t *testing.T, r orderRun) {
		leader := r.ordered[0]
		restart := r.faults().crash(r.ordered[len(r.ordered)-1])
		for end := r.net.Now() + time.Second; leader.node.eng.Endpoint().ViewChange().CanSend(); {
			if r.net.Now() > end {
				t.Fatal("test is ineffective: no view change has begun")
			}
			r.net.Advance(10 * time.Microsecond)
		}
		leader.node.must(leader.node.rn.Propose(nil))
		leader.node.settle()

		resume := r.faults().pause(leader)
		restart()
		r.net.Advance(3 * time.Second)
		if !r.replaced() {
			t.Fatal("test is ineffective: the leader was not replaced")
		}

		resume()
		r.net.Advance(4 * time.Second)
		if n := leader.node.bypasses.observed; n > 0 {
			t.Errorf("the deposed leader has sent %d messages outside the order", n)
		}
		r.wantView(len(r.members))
	})
}

// Without fast elections, no member suspects a leader that still sends. Its successor must expel it
// nevertheless.
func TestSuccessorExpelsDeafLeaderWhileElectionsAreOff(t *testing.T) {
	forOrderRuns(t, true, func(t *testing.T, r orderRun) {
		r.setElections(election.Off)
		end := r.cutLeader(false, true)
		r.net.Advance(6 * time.Second)
		if !r.replaced() {
			t.Fatal("the deaf leader was not replaced")
		}

		r.wantView(len(r.members) - 1)
		r.wantOrderedWrites()
		if n := r.mustLead(t).node.bypasses.observed; n > 0 {
			t.Errorf("the successor has sent %d messages outside the order", n)
		}
		end()
	})
}

// The arbiter reports no events while elections are off, but the former leader must still notice that
// the member which it has expelled now leads.
func TestExpelledMemberJoinsViewWhenItLeadsWhileElectionsAreOff(t *testing.T) {
	r := newOrderRun(t, 1, 3, false)
	r.setElections(election.Off)

	// Each expulsion lasts twice as long as the previous one.
	end := r.slowBetween(0, 1, 1500*time.Millisecond)
	for range 25 * time.Second / maxWait {
		r.write(maxWait)
	}
	end()
	r.net.Advance(4 * time.Second)
	r.wantView(2)

	former := r.ordered[0].node
	former.rn.TransferLeader(uint64(r.ordered[1].id))
	former.settle()
	r.net.Advance(time.Second)
	if r.leader() != r.ordered[1] {
		t.Fatal("test is ineffective: leadership was not transferred")
	}

	r.wantView(3)
	r.wantOrderedWrites()
}

func TestFollowerFaultsCauseNoElectionAndNoBypassing(t *testing.T) {
	for _, tc := range []struct {
		name    string
		fault   func(orderRun) (end func())
		leaving int // members that the view lacks during the fault
	}{
		{name: "pause", fault: func(r orderRun) func() { return r.faults().pause(r.ordered[1]) }, leaving: 1},
		{name: "relayed link to the leader", fault: func(r orderRun) func() { return r.cutBetween(0, 1) }},
		{name: "relayed link to a follower", fault: func(r orderRun) func() { return r.cutBetween(1, 2) }},
	} {
		t.Run(tc.name, func(t *testing.T) {
			forOrderRuns(t, true, func(t *testing.T, r orderRun) {
				end := tc.fault(r)
				r.net.Advance(4 * time.Second)
				r.wantView(len(r.members) - tc.leaving)
				r.wantOrderedWrites()

				end()
				if n := r.newTerms(4 * time.Second); n != 0 {
					t.Errorf("the term rose by %d, want the same leader in the same term", n)
				}
				r.wantView(len(r.members))
				r.wantOrderedWrites()
				r.wantNoEpisode()
			})
		})
	}
}

func TestCutLinkWithoutRelaysKeepsOneMemberOutOfView(t *testing.T) {
	for name, fault := range map[string]func(orderRun) (end func()){
		"at the leader":     func(r orderRun) func() { return r.cutBetween(0, 1) },
		"between followers": func(r orderRun) func() { return r.cutBetween(1, 2) },
	} {
		t.Run(name, func(t *testing.T) {
			forOrderRuns(t, false, func(t *testing.T, r orderRun) {
				end := fault(r)
				r.net.Advance(4 * time.Second)
				r.wantView(len(r.members) - 1)

				first, _ := r.view()
				for range 20 {
					r.wantOrderedWrites()
				}
				if last, _ := r.view(); last != first {
					t.Errorf("the view went from %d to %d while the link was cut, want no change", first, last)
				}
				r.wantNoEpisode()

				end()
				if n := r.newTerms(10 * time.Second); n != 0 {
					t.Errorf("the term rose by %d, want the same leader in the same term", n)
				}
				r.wantView(len(r.members))
				r.wantNoEpisode()
			})
		})
	}
}

// A member behind a slow link is still heard, so only another attempt to join shows whether the link has
// recovered. The pause before each attempt is twice as long as the last, and begins at one second.
func TestVerySlowLinkMakesOneMemberLeaveViewAndRetryRarely(t *testing.T) {
	const (
		delay       = 1500 * time.Millisecond
		period      = 30 * time.Second
		maxAttempts = 5 // one when the sudden silence ends, and then after 1, 3, 7 and 15 seconds
		maxPause    = 32 * time.Second
	)

	for name, peer := range map[string]int{"at the leader": 0, "between followers": 2} {
		t.Run(name, func(t *testing.T) {
			forOrderRuns(t, false, func(t *testing.T, r orderRun) {
				end := r.slowBetween(1, peer, delay)
				r.awaitView(len(r.members)-1, 4*time.Second)

				first, _ := r.view()

				// All clients may be waiting for the slow member, so the test writes too.
				for range period / maxWait {
					r.write(maxWait)
				}
				if last, _ := r.view(); last > first+2*maxAttempts {
					t.Errorf("the view went from %d to %d, want at most %d attempts to join", first, last, maxAttempts)
				}
				r.awaitView(len(r.members)-1, time.Second)

				end()
				r.clients.stop()
				if n := r.newTerms(maxPause + 2*delay); n != 0 {
					t.Errorf("the term rose by %d, want the same leader in the same term", n)
				}
				r.wantView(len(r.members))
				r.wantNoEpisode()
			})
		})
	}
}

// A view change needs the disks of all members that stay, whereas raft needs only a majority.
func TestSlowDiskDuringViewChangeCausesReportedEpisodeAndNoOutage(t *testing.T) {
	const stall = 3 * time.Second
	for i := range *orderSeeds {
		seed := firstOrderSeed + i
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			r := newOrderRun(t, seed, 5, true)
			r.freeze(1, 0, stall)
			r.faults().crash(r.ordered[2])

			for began := r.net.Now(); r.net.Now() < began+stall; {
				r.write(maxWait + 50*time.Millisecond)
			}
			if r.report.BypassEpisodes == 0 {
				t.Error("no episode of bypassing was reported")
			}

			if n := r.newTerms(5 * time.Second); n != 0 {
				t.Errorf("the term rose by %d, want the same leader in the same term", n)
			}
			if r.ordered[0].node.bypasses.inEpisode {
				t.Error("the episode has not ended")
			}
			r.wantView(4)
			r.wantOrderedWrites()
		})
	}
}

// Two minutes are longer than a member's reservation of timestamps.
func TestWriteAfterTwoIdleMinutesIsOrderedAtOnce(t *testing.T) {
	for _, members := range []int{3, 5} {
		t.Run(fmt.Sprint("members=", members), func(t *testing.T) {
			r := newOrderRun(t, 1, members, true)
			view, _ := r.view()
			r.clients.stop()
			r.alterLinks(func(f *sim.Faults) { f.Jitter = 0 })
			r.net.Advance(2 * time.Minute)

			// The append must arrive after one network delay, which leaves no time for a round or a sync.
			before := r.report.OrderedMessages
			leader := r.ordered[0].node
			leader.must(leader.rn.Propose(nil))
			leader.settle()
			r.net.Advance(r.base.Delay + time.Microsecond)

			if got := r.report.OrderedMessages - before; got != members-1 {
				t.Errorf("%d followers have delivered the append, want %d", got, members-1)
			}
			if now, _ := r.view(); now != view {
				t.Errorf("the view went from %d to %d in an idle cluster", view, now)
			}
			r.wantNoEpisode()
		})
	}
}
