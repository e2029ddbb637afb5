package election

import (
	"time"

	"github.com/raftdv/dv/fabric"
)

// phase is a point in an election at which the nominee can fail.
type phase int

const (
	atFence       phase = iota // the election has started, but the future candidate has no endorsement yet
	atEndorsed                 // the nominee has endorsed itself
	atNominated                // the nominee has seen that a majority endorses it
	atInjected                 // raft campaigns, but nothing is persisted
	atPersisted                // the vote is persisted, but nothing is sent
	atSomeVotes                // some vote requests are sent
	atAllVotes                 // all vote requests are sent
	atFirstGrant               // one vote has arrived
	atElected                  // the nominee leads, but no other member knows
	atSomeAppends              // some of the first appends are sent
	phases
)

var phaseNames = [...]string{
	atFence:       "fence",
	atEndorsed:    "endorsed",
	atNominated:   "nominated",
	atInjected:    "injected",
	atPersisted:   "persisted",
	atSomeVotes:   "some votes",
	atAllVotes:    "all votes",
	atFirstGrant:  "first grant",
	atElected:     "elected",
	atSomeAppends: "some appends",
}

func (p phase) String() string { return phaseNames[p] }

// crash is a planned failure of a nominee. If silent is set, the transport does not report it to
// the peers. If hang is set, the candidate only stalls and later resumes.
type crash struct {
	at           phase
	silent, hang bool
	quickRestart bool // the failed candidate restarts immediately
}

// crash stops a node, which loses its unsynced state. Unless silent is set, its peers are notified
// that it is down.
func (w *world) crash(n *node, silent bool) {
	w.log.add(w.now, n, "crashes")
	n.up = false
	n.incarnation++
	if silent {
		return
	}

	for _, p := range w.nodes {
		if p != n && p.up && p.arb != nil {
			w.after(w.delayBetween(n, p), p, func() {
				if !n.up {
					p.arb.Exited(w.clock(p), fabric.MemberID(n.id))
					w.act(p)
				}
			})
		}
	}
}

func (w *world) planned(at phase) bool { return w.counting && len(w.plan) > 0 && w.plan[0].at == at }

// crashAsPlanned makes a nominee fail if the plan calls for that in the given phase. It reports
// whether the node has crashed.
func (w *world) crashAsPlanned(n *node, at phase) bool {
	if !w.planned(at) || !n.up {
		return false
	}

	c := w.plan[0]
	w.plan = w.plan[1:]
	w.crashed++
	w.phases[at]++
	w.targets = append(w.targets, fabric.MemberID(n.id))

	if c.hang {
		// Shorter stalls count as ordinary delays, which the attempt timeout covers.
		least := w.between(minHang, w.restartDelay)
		most := []time.Duration{2, 20}[w.rng.IntN(2)] * w.restartDelay
		n.pausedUntil = max(n.pausedUntil, w.now+w.between(least, most))
		return false
	}
	if c.quickRestart {
		w.restartAtOnce(n)
		return true
	}

	w.crash(n, c.silent)
	majority := w.voterCount()/2 + 1
	if w.upVoters()+w.reviving() < majority {
		w.restartOneMember()
	}
	return true
}

// injectFaultAt causes the fault that is planned for an event, and reports whether n has crashed.
func (w *world) injectFaultAt(n *node, e Event) bool {
	switch {
	case e.Kind == EventEndorsed && w.quickRestarts > 0 && w.counting:
		w.quickRestarts--
		w.restartAtOnce(n)
		return true
	case e.Kind == EventStarted:
		return n.id == w.best() && w.crashAsPlanned(n, atFence)
	case e.Kind == EventEndorsed && e.Member == fabric.MemberID(n.id):
		return w.crashAsPlanned(n, atEndorsed)
	case e.Kind == EventNominated:
		return w.crashAsPlanned(n, atNominated)
	}
	return false
}

func (w *world) voterCount() int { return len(w.members(w.nodes[0]).Voters) }

func (w *world) reviving() (n int) {
	for _, x := range w.nodes {
		if x.reviving {
			n++
		}
	}
	return n
}

func (w *world) upVoters() (n int) {
	for _, x := range w.nodes {
		if x.up {
			n++
		}
	}
	return n
}

// restartOneMember schedules the restart of a crashed member, so that a majority will be alive.
func (w *world) restartOneMember() {
	var dead []*node
	for _, n := range w.nodes {
		if !n.up && !n.reviving {
			dead = append(dead, n)
		}
	}

	n := dead[w.rng.IntN(len(dead))]
	n.reviving = true
	w.at(w.now+w.between(w.restartDelay, 10*w.restartDelay), func() {
		n.reviving = false
		w.start(n)
	})
}

// restartAtOnce crashes a node and restarts it within 5ms.
func (w *world) restartAtOnce(n *node) {
	w.crash(n, w.rng.IntN(2) == 0)
	w.at(w.now+w.between(minDelay, 5*time.Millisecond), func() { w.start(n) })
}

// best returns the member that will be chosen as the first nominee: the one with the longest log,
// and among those the shortest election timeout and then the lowest ID.
func (w *world) best() uint64 {
	var best *node
	for _, n := range w.nodes {
		switch {
		case !n.up:
		case best == nil || best.last().less(n.last()):
			best = n
		case n.last() == best.last() && n.arb.cfg.ElectionTimeout < best.arb.cfg.ElectionTimeout:
			best = n
		}
	}
	return best.id
}
