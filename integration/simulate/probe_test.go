package simulate

import (
	"fmt"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/network/reach"
)

// lanDelay is the one-way delay between members that are near each other.
const lanDelay = 200 * time.Microsecond

// newIdleRun starts a cluster that has had no client for a few seconds.
func newIdleRun(t *testing.T, options Options, delay time.Duration) *stallRun {
	// The simulated lease renewals would make the leader publish its row.
	options.Confirm = false

	r := &stallRun{cluster: clusterOf(t, Config{Seed: 2, Members: 3, Options: options}), t: t}
	r.alterLinks(func(f *sim.Faults) { *f = sim.Faults{Delay: delay} })
	r.clients.stop()
	r.net.Advance(7 * time.Second)
	r.findLeader()
	return r
}

// request begins a put or a get at a follower.
func (r *stallRun) request(put bool) {
	c := &call{
		cs:     r.clients,
		number: uint64(len(r.clients.calls) + 1),
		put:    put,
		begun:  r.clients.tick(),
		at:     r.net.Now(),
	}
	r.clients.call(c, r.ordered[1])
}

// leaderIsIdle reports whether a follower expects no frequent heartbeats from the leader.
func (r *stallRun) leaderIsIdle() bool {
	s := r.ordered[1].node.eng.Arbiter().State()
	for _, p := range s.Peers {
		if p.ID == s.Claimant {
			return p.SuspectAfter > s.BaseLeaderSuspectAfter
		}
	}
	return false
}

// forRequestPaths runs f for each way in which a follower serves puts and gets.
func forRequestPaths(t *testing.T, f func(t *testing.T, options Options, put bool)) {
	for name, change := range map[string]func(*Options){
		"defaults":     func(*Options) {},
		"early commit": func(o *Options) { o.EarlyCommit = true },
		"ordered":      func(o *Options) { o.Ordered = true },
		"through raft": func(o *Options) {
			o.Retries = false
			o.QuorumReads = false
		},
	} {
		options := engine.Defaults()
		change(&options)
		for _, put := range []bool{true, false} {
			t.Run(fmt.Sprintf("%s/put=%v", name, put), func(t *testing.T) { f(t, options, put) })
		}
	}
}

func TestAnsweredRequestsLeaveLeaderIdle(t *testing.T) {
	forRequestPaths(t, func(t *testing.T, options Options, put bool) {
		r := newIdleRun(t, options, lanDelay)
		for i := range 20 {
			r.request(put)
			r.net.Advance(time.Duration(i*i) * time.Millisecond)
			if !r.leaderIsIdle() {
				t.Fatalf("request %d made the leader send frequent heartbeats", i)
			}
		}
	})
}

func TestFirstRequestRevealsHungLeader(t *testing.T) {
	forRequestPaths(t, func(t *testing.T, options Options, put bool) {
		for _, delay := range []time.Duration{lanDelay, 25 * time.Millisecond} {
			t.Run(delay.String(), func(t *testing.T) {
				r := newIdleRun(t, options, delay)
				r.pauseLeader(time.Minute)
				r.request(put)

				// The leader's last heartbeat may still be on its way.
				r.net.Advance(reach.SuspectAfter + delay + time.Millisecond)
				for _, m := range r.ordered[1:] {
					if m.node.eng.Arbiter().TrustedLeader() == r.ordered[0].id {
						t.Errorf("%s still trusts the leader", m.id)
					}
				}
				if n := r.newTerms(time.Second); n != 1 || !r.replaced() {
					t.Errorf("the term rose by %d, want a new leader in the next term", n)
				}
			})
		}
	})
}

func TestProbedLeaderIsKeptIfItAnswers(t *testing.T) {
	for name, fault := range map[string]func(*stallRun){
		"its disk is slow":  func(r *stallRun) { r.freeze(0, 0, 800*time.Millisecond) },
		"it pauses briefly": func(r *stallRun) { r.pauseLeader(reach.SuspectAfter * 3 / 4) },
		"it does not hear the asker": func(r *stallRun) {
			r.faults().cut([][2]*member{{r.ordered[1], r.ordered[0]}})
		},
		"the asker does not hear it": func(r *stallRun) {
			r.faults().cut([][2]*member{{r.ordered[0], r.ordered[1]}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newIdleRun(t, engine.Defaults(), lanDelay)
			fault(r)
			r.request(true)

			r.net.Advance(2 * reach.SuspectAfter)
			if r.leaderIsIdle() {
				t.Error("the leader was not probed")
			}
			if n := r.newTerms(3 * time.Second); n != 0 {
				t.Errorf("the term rose by %d, want the same leader", n)
			}
		})
	}
}

// Raft's heartbeats still arrive, and end the probes at a time that depends on the phase.
func TestDeafIdleLeaderIsReplaced(t *testing.T) {
	// The leader finds out by its second raft heartbeat, and is replaced about 70 ms later.
	const limit = 280 * time.Millisecond

	for _, put := range []bool{true, false} {
		for phase := time.Duration(0); phase < 100*time.Millisecond; phase += 10 * time.Millisecond {
			t.Run(fmt.Sprintf("put=%v/%v", put, phase), func(t *testing.T) {
				r := newIdleRun(t, engine.Defaults(), lanDelay)
				r.net.Advance(phase)
				r.cutLeader(false, true)
				if put {
					r.request(true)
				}

				if n := r.newTerms(limit); n != 1 {
					t.Errorf("the term rose by %d within %v, want 1", n, limit)
				}
			})
		}
	}
}

func TestJitterOfLeaderIsLearnedWithoutRequests(t *testing.T) {
	r := newIdleRun(t, engine.Defaults(), lanDelay)
	for range 20 {
		r.pauseLeader(35 * time.Millisecond)
		r.net.Advance(987 * time.Millisecond)
	}

	r.pauseLeader(90 * time.Millisecond)
	r.request(true)
	if n := r.newTerms(time.Second); n != 0 {
		t.Errorf("the term rose by %d, want the same leader", n)
	}
}

// etcd's alert on changes of leader fires at the fourth in 15 minutes.
func TestPausesCauseAtMostTwoElections(t *testing.T) {
	for name, lengths := range map[string][]time.Duration{
		"periodic":  {300, 300, 300, 300, 300, 300},
		"irregular": {150, 400, 200, 600, 300, 150, 500, 250, 400},
	} {
		for _, ordered := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/ordered=%v", name, ordered), func(t *testing.T) {
				options := engine.Defaults()
				options.Ordered = ordered
				r := newIdleRun(t, options, lanDelay)

				var terms uint64
				for i, length := range lengths {
					r.findLeader()
					r.pauseLeader(length * time.Millisecond)
					// Each pause meets its first request at another point.
					r.net.After(time.Duration(i%3)*100*time.Millisecond, func() { r.request(true) })
					terms += r.newTerms(5 * time.Second)
				}
				if terms < 1 || terms > 2 {
					t.Errorf("the term rose by %d, want one or two elections", terms)
				}
			})
		}
	}
}
