package simulate

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/dev/sweep"
)

// stallSeeds are the seeds of each scenario of this file. Seeds 0 and 4 write large entries, which is slow.
var stallSeeds = sweep.Size([]uint64{2}, []uint64{0, 2, 4, 6})

// A stallRun is a cluster under client load. Its field ordered lists the members with the leader
// first.
type stallRun struct {
	*cluster
	t       *testing.T
	ordered []*member
	term    uint64 // the leader's term before the fault
}

// newStallRun starts a cluster that has had a leader for a few seconds.
func newStallRun(t *testing.T, cfg Config) *stallRun {
	c := clusterOf(t, cfg)
	c.net.Advance(12 * time.Second)
	c.clients.start()
	c.net.Advance(time.Second + time.Duration(cfg.Seed)*13*time.Millisecond)

	r := &stallRun{cluster: c, t: t}
	r.findLeader()
	return r
}

// newDetectionRun starts a cluster under load whose members have the timers of etcd-dv.
func newDetectionRun(t *testing.T, seed uint64, members int) *stallRun {
	cfg := Config{Seed: 2 * seed, Members: members, Options: Options{Elections: election.On, Relays: true}}
	c := clusterOf(t, cfg)
	c.clients.start()
	c.net.Advance(4*time.Second + time.Duration(seed)*13*time.Millisecond)

	r := &stallRun{cluster: c, t: t}
	r.findLeader()
	return r
}

// findLeader moves the current leader to the front of r.ordered and records its term, from which
// newTerms counts.
func (r *stallRun) findLeader() {
	l := r.mustLead(r.t)
	followers := slices.DeleteFunc(slices.Clone(r.members), func(m *member) bool { return m == l })
	r.ordered = append([]*member{l}, followers...)
	r.term = l.node.rn.BasicStatus().GetTerm()
}

// freeze blocks the disk of the i-th member during the given interval, which is relative to the
// current time.
func (r *stallRun) freeze(i int, from, until time.Duration) {
	end := r.net.Now() + until
	r.net.After(from, func() { r.ordered[i].disk.stallUntil = end })
}

// pauseLeader stops the leader's process for d.
func (r *stallRun) pauseLeader(d time.Duration) {
	r.net.After(d, (&injection{c: r.cluster}).pause(r.ordered[0]))
}

// cutLeader cuts the leader's outgoing links, its incoming links, or both.
func (r *stallRun) cutLeader(from, to bool) (end func()) {
	var links [][2]*member
	for _, m := range r.ordered[1:] {
		if from {
			links = append(links, [2]*member{r.ordered[0], m})
		}
		if to {
			links = append(links, [2]*member{m, r.ordered[0]})
		}
	}
	return r.faults().cut(links)
}

func (r *stallRun) faults() *injection { return &injection{c: r.cluster} }

// alterLinks changes all links until end is called.
func (r *stallRun) alterLinks(alter func(*sim.Faults)) (end func()) {
	r.linkFaults = []*linkFault{{alter: alter}}
	r.relink()
	return func() {
		r.linkFaults = nil
		r.relink()
	}
}

// newTerms advances time by d and returns the largest increase of any member's term since the
// fault.
func (r *stallRun) newTerms(d time.Duration) (n uint64) {
	r.net.Advance(d)
	if r.report.Failed() {
		r.t.Errorf("checks failed: %v", r.report.Failures)
	}
	for _, m := range r.members {
		if !m.dead {
			n = max(n, m.node.rn.BasicStatus().GetTerm()-r.term)
		}
	}
	return n
}

// replaced reports whether a member other than the original leader now leads.
func (r *stallRun) replaced() bool { return r.leader() != nil && r.leader() != r.ordered[0] }

func forStallSeeds(t *testing.T, name string, members int, f func(t *testing.T, cfg Config)) {
	for _, seed := range stallSeeds {
		t.Run(fmt.Sprintf("%s/members=%d/seed=%d", name, members, seed), func(t *testing.T) {
			f(t, Config{Seed: seed, Members: members, Options: Options{Elections: election.On}})
		})
	}
}

func TestLeaderIsKeptWhenMajorityOfDisksStall(t *testing.T) {
	const ms, thaw = time.Millisecond, 3 * time.Second
	followers := func(from, until time.Duration) func(*stallRun) {
		return func(r *stallRun) {
			r.freeze(0, 0, thaw)
			for i := 1; i < len(r.members); i++ {
				r.freeze(i, from, until)
			}
		}
	}
	for _, tc := range []struct {
		name  string
		fault func(*stallRun)
	}{
		{"all at once", followers(0, thaw)},
		{"followers freeze when idle", followers(700*ms, thaw)},
		{"followers thaw first", followers(0, thaw-600*ms)},
		{"idle followers thaw first", followers(700*ms, thaw-600*ms)},
		{"idle followers thaw first and run late", func(r *stallRun) {
			followers(700*ms, thaw-600*ms)(r)
			r.net.After(1500*ms, func() {
				for _, m := range r.ordered[1:] {
					r.net.After(300*ms, (&injection{c: r.cluster}).pause(m))
				}
			})
		}},
		{"followers thaw last", followers(0, thaw+500*ms)},
		{"the disks of a bare majority freeze", func(r *stallRun) {
			for i := range len(r.members)/2 + 1 {
				r.freeze(i, time.Duration(i)*400*ms, thaw)
			}
		}},
		{"followers freeze and the leader pauses briefly", func(r *stallRun) {
			for i := 1; i < len(r.members); i++ {
				r.freeze(i, 0, 900*ms)
			}
			r.net.After(400*ms, func() { r.pauseLeader(200 * ms) })
		}},
	} {
		for _, members := range []int{3, 5} {
			forStallSeeds(t, tc.name, members, func(t *testing.T, cfg Config) {
				r := newStallRun(t, cfg)
				tc.fault(r)
				if n := r.newTerms(2 * thaw); n != 0 || r.leader() != r.ordered[0] {
					t.Errorf("the term rose by %d, want the same leader in the same term", n)
				}
			})
		}
	}
}

func TestStalledLeaderIsReplacedByResponsiveMember(t *testing.T) {
	for _, tc := range []struct{ members, frozen int }{{3, 1}, {5, 1}, {5, 2}} {
		forStallSeeds(t, fmt.Sprint(tc.frozen, " frozen"), tc.members, func(t *testing.T, cfg Config) {
			r := newStallRun(t, cfg)
			for i := range tc.frozen {
				r.freeze(i, 0, time.Minute)
			}
			r.ordered[0].node.must(r.ordered[0].node.rn.Propose(nil))
			r.ordered[0].node.settle()
			if n := r.newTerms(1200 * time.Millisecond); n != 1 || slices.Index(r.ordered, r.leader()) < tc.frozen {
				t.Errorf("the term rose by %d, want 1 and a leader whose disk works", n)
			}
		})
	}
}

// The followers are idle, so they only notice their stalled disks during the first campaign.
func TestLeaderCrashWithStalledFollowerDisksRaisesTermByOne(t *testing.T) {
	for _, members := range []int{3, 5} {
		forStallSeeds(t, "idle", members, func(t *testing.T, cfg Config) {
			r := newStallRun(t, cfg)
			r.ordered[0].kill()
			for i := 1; i < members; i++ {
				r.freeze(i, 10*time.Millisecond, 3*time.Second)
			}
			if n := r.newTerms(3500 * time.Millisecond); n != 1 || !r.replaced() {
				t.Errorf("the term rose by %d, replaced: %v; want one term and a new leader", n, r.replaced())
			}
		})
	}
}

// withElectionTimeout sets raft's election timeout to 5 s, and sets the LeaderTimeout of member i+1
// to leaderTimeouts[i]. The remaining members rely on raft's timers.
func withElectionTimeout(cfg Config, leaderTimeouts ...time.Duration) Config {
	const timeout = 5 * time.Second
	cfg.hooks.raft = func(c *raft.Config) { c.ElectionTick = int(timeout / raftTick) }
	cfg.hooks.member = func(c *engine.Config) {
		e := c.Elections
		e.StallAfter = timeout
		e.Backoff = timeout
		e.LeaderTimeout = timeout
		if i := int(c.Self) - 1; i < len(leaderTimeouts) {
			e.LeaderTimeout = leaderTimeouts[i]
		}
	}
	return cfg
}

func TestLeaderTimeoutDelaysFailoverAfterPauseOrStallButNotCrash(t *testing.T) {
	const ms = time.Millisecond
	pause := func(r *stallRun) { r.pauseLeader(time.Minute) }
	for _, tc := range []struct {
		name           string
		leaderTimeouts []time.Duration
		fault          func(*stallRun)
		// times after the fault at which the leader must still lead and must have been replaced
		kept, replaced time.Duration
	}{
		{name: "pause", fault: pause, kept: 4800 * ms, replaced: 10200 * ms},
		{
			name:     "stall",
			fault:    func(r *stallRun) { r.freeze(0, 0, time.Minute) },
			kept:     4800 * ms,
			replaced: 10500 * ms,
		},
		{
			name: "crash",
			fault: func(r *stallRun) {
				r.ordered[0].kill()
				r.ordered[0].notifyClosed()
			},
			kept:     0,
			replaced: 50 * ms,
		},
		{
			name:           "pause with explicit timeouts",
			leaderTimeouts: []time.Duration{300 * ms, 300 * ms, 300 * ms},
			fault:          pause,
			kept:           250 * ms,
			replaced:       400 * ms,
		},
		{
			name:           "pause with different timeouts",
			leaderTimeouts: []time.Duration{0, 0, 2000 * ms},
			fault:          pause,
			kept:           1900 * ms,
			replaced:       2100 * ms,
		},
		{
			name:           "pause when one follower keeps the default timeout",
			leaderTimeouts: []time.Duration{0, 0},
			fault:          pause,
			kept:           4800 * ms,
			replaced:       10200 * ms,
		},
	} {
		forStallSeeds(t, tc.name, 3, func(t *testing.T, cfg Config) {
			r := newStallRun(t, withElectionTimeout(cfg, tc.leaderTimeouts...))
			tc.fault(r)
			if n := r.newTerms(tc.kept); n != 0 {
				t.Errorf("the term rose by %d within %v", n, tc.kept)
			}
			if n := r.newTerms(tc.replaced - tc.kept); n != 1 || !r.replaced() {
				t.Errorf("the term rose by %d within %v, want 1 and a new leader", n, tc.replaced)
			}
		})
	}
}

// Raft draws its timeout at random from one to two election timeouts. If LeaderTimeout equals the
// election timeout, a coordinated election must not start before raft's own timer fires.
func TestLongLeaderTimeoutWaitsForRaftElectionTimer(t *testing.T) {
	forStallSeeds(t, "pause", 3, func(t *testing.T, cfg Config) {
		r := newStallRun(t, withElectionTimeout(cfg))
		r.pauseLeader(time.Minute)
		r.net.Advance(4 * time.Second)

		// A pre-vote takes only one round trip.
		const step = 20 * time.Microsecond
		for range 7 * time.Second / step {
			for _, m := range r.ordered[1:] {
				if m.node.rn.BasicStatus().RaftState == raft.StatePreCandidate {
					return
				}
			}
			if r.newTerms(step) != 0 {
				break
			}
		}
		t.Error("no election timer of raft fired before the leader was replaced")
	})
}
