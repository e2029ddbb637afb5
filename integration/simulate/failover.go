package simulate

import (
	"time"

	"github.com/raftdv/dv/internal/core/election"
)

// A failover fault crashes the leader and then candidates in the following election, as long as a
// majority stays alive. Half of these faults occur before the regular schedule begins, so that no
// other fault interferes.

// maxFailovers is the maximum of Config.Failovers.
const maxFailovers = 16

const (
	// Failovers that precede the regular schedule start at most calmFailovers after firstFailover,
	// by which time the cluster has a leader. A failover lasts between minDowntime and maxDowntime.
	firstFailover = 2 * time.Second
	calmFailovers = 300 * time.Millisecond
	minDowntime   = 20 * time.Millisecond
	maxDowntime   = 700 * time.Millisecond
)

// failovers returns the random failovers of a seed. They are numbered after the regular faults.
func (c *cluster) failovers(end time.Duration) (faults []Fault) {
	rng := stream(c.cfg.Seed, streamFailovers)
	for i := range c.cfg.Failovers {
		f := Fault{Number: maxScheduledFaults + i, Kind: "failover", At: firstFailover + rand64(rng, calmFailovers)}
		if i%2 == 1 && end > faultFree+maxDowntime {
			f.At = faultFree + rand64(rng, end-faultFree-maxDowntime)
		}
		f.For = minDowntime + rand64(rng, maxDowntime-minDowntime)
		faults = append(faults, f)
	}
	return faults
}

// A failover is the state of an active failover fault.
type failover struct {
	*injection
	victims int // number of candidates that may still be crashed
	phase   election.EventKind
	down    []func()
	over    bool
}

// phases lists the election events that can trigger the crash of a candidate.
var phases = []election.EventKind{
	election.EventEndorsed,
	election.EventNominated,
	election.EventCampaign,
	election.EventElected,
}

func failoverFault(s *injection) func() {
	l := s.leaderOr()
	if l == nil || !s.c.majorityAlive() {
		return nil
	}

	f := &failover{injection: s, victims: s.rng.IntN(1 + (s.c.cfg.Members-1)/2)}
	s.c.failover = f
	f.crash(l)

	return func() {
		f.over = true
		for _, end := range f.down {
			end()
		}
	}
}

// crash crashes m unless that would leave no majority.
func (f *failover) crash(m *member) {
	if f.over || !m.running() {
		return
	}

	// The member is marked as dead for a moment, to count the majority without it.
	m.dead = true
	lives := f.c.majorityAlive()
	m.dead = false
	if !lives {
		return
	}

	if ends := f.injection.crash(m); ends != nil {
		f.down = append(f.down, ends)
	}
	f.phase = phases[f.rng.IntN(len(phases))]
}

// maybeCrashNominee crashes n shortly after election event e, if n is the candidate that e is about
// and e is the kind of event that was chosen to trigger a crash.
func (f *failover) maybeCrashNominee(n *node, e *election.Event) {
	triggers := e.Kind == f.phase && e.Member == n.m.id
	if f.over || f.victims == 0 || !triggers {
		return
	}

	f.victims--
	f.c.net.After(rand64(f.rng, 3*time.Millisecond), func() {
		if m := n.m; m.node == n {
			f.crash(m)
		}
	})
}

// electionEvent processes an event from the arbiter of n.
func (c *cluster) electionEvent(n *node, e election.Event) {
	if c.cfg.Trace != nil {
		c.trace("%s: %v of %s in term %d, attempt %d %s", n.m.id, e.Kind, e.Member, e.Term, e.Attempt, e.Reason)
	}

	c.checks.elections.event(&e)
	c.checks.givenUp.event(n, &e)
	if c.trial != nil {
		c.trial.electionEvent(n, &e)
	}

	if c.failover != nil {
		c.failover.maybeCrashNominee(n, &e)
	}
}

// leaderless records that m has stopped running. If m was the leader, this starts the failover
// timer.
func (c *cluster) leaderless(m *member) {
	if c.lostAt < 0 && c.leader() == m {
		c.lostAt = c.net.Now()
	}
}

// led records that a new leader was elected.
func (c *cluster) led() {
	if c.lostAt < 0 {
		return
	}

	took := c.net.Now() - c.lostAt
	c.lostAt = -1
	c.report.Failovers++
	c.report.FailoverTime += took
	c.report.MaxFailoverTime = max(c.report.MaxFailoverTime, took)
}

// notifyClosed reports a closed connection to all reachable peers, as the kernel does when a
// process exits. It is not called when the crash of a whole machine is simulated.
func (m *member) notifyClosed() {
	// A peer sees its connection close, and then needs a round trip to find the port closed. Run reports
	// the exit earlier, which its recorded seeds rely on.
	trips := time.Duration(3)
	if m.c.cfg.lab == nil {
		trips = 2
	}

	inc := m.node.inc
	for _, o := range m.c.members {
		n := o.node
		if o == m || o.dead || n.eng.Arbiter() == nil {
			continue
		}

		n.sim.After(trips*m.c.siteLink(m, o).Delay, func() {
			if m.c.cut[[2]*member{m, o}] > 0 || m.node.inc != inc {
				return
			}
			n.eng.Gone(n.instant(), m.id)
			n.settle()
		})
	}
}
