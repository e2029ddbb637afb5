package sim

import (
	"errors"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
)

// SetLink overrides the faults of the link from one member to another. Only the per-packet fields
// of f and Handling apply. The members need not have joined yet.
func (n *Network) SetLink(from, to fabric.MemberID, f Faults) error {
	if err := f.Validate(); err != nil {
		return err
	}
	if f.ReorderBy == 0 {
		f.ReorderBy = 10 * time.Millisecond
	}

	// Links are replaced when a member restarts, so keep the faults for future links too.
	n.faults[[2]fabric.MemberID{from, to}] = &f

	_, fromJoined := n.rank[from]
	rank, toJoined := n.rank[to]
	if !fromJoined || !toJoined {
		return nil
	}
	if l := n.port(from).known[rank]; l != nil {
		l.faults = &f
	}
	return nil
}

// Cut drops all packets from one member to another, including those in flight. Each Cut must be
// undone by its own Restore.
func (n *Network) Cut(from, to fabric.MemberID) {
	a := n.port(from)
	b := n.port(to)
	n.cut[[2]int{a.rank, b.rank}]++
	n.pathBroken(a, b)
}

// Restore undoes one call of Cut. It has no effect if the link is not cut.
func (n *Network) Restore(from, to fabric.MemberID) {
	a := n.port(from)
	b := n.port(to)
	pair := [2]int{a.rank, b.rank}
	if n.cut[pair] == 0 {
		return
	}

	n.cut[pair]--
	if n.cut[pair] == 0 {
		delete(n.cut, pair) // keep the map empty for the fast path of isCut
	}
	n.pathRestored(a, b)
}

func (n *Network) isCut(from, to *Port) bool {
	return len(n.cut) > 0 && n.cut[[2]int{from.rank, to.rank}] > 0
}

// Pause suspends a member until Resume is called.
func (n *Network) Pause(id fabric.MemberID) {
	p := n.port(id)
	if p.dead || p.paused {
		return
	}

	p.paused = true
	n.allPathsBroken(p)
}

// Resume ends a pause. Overdue timers fire and buffered packets arrive.
func (n *Network) Resume(id fabric.MemberID) {
	p := n.port(id)
	if p.dead || !p.paused {
		return
	}

	p.paused = false
	for _, ev := range p.held {
		*n.q.push(n.now) = ev
	}
	p.held = nil
	p.heldPackets = 0

	for _, m := range n.members {
		if m.port != p {
			n.pathRestored(p, m.port)
		}
	}
	n.drainAll(p) // deliver buffered data, in case Unstall was called during the pause
}

// hold buffers an event for a paused member.
func (p *Port) hold(ev event) {
	// Packets can overflow the buffer. Timers are only delayed.
	switch ev.kind {
	case evFrames, evRow, evAck, evRowAck, evBye:
		if p.heldPackets == p.n.cfg.PauseBuffer {
			return
		}
		p.heldPackets++
	}
	p.held = append(p.held, ev)
}

// Stall stops a member's port from calling Deliver, Gap and Row, as if its handler were blocked.
// Each Stall must be undone by its own Unstall.
func (n *Network) Stall(id fabric.MemberID) { n.port(id).stalls++ }

// Unstall undoes one call of Stall. When none remain, the member's buffered frames are delivered.
func (n *Network) Unstall(id fabric.MemberID) {
	p := n.port(id)
	if p.stalls == 0 {
		return
	}
	p.stalls--
	n.drainAll(p)
}

// drainAll delivers a member's buffered data, unless the member is stalled, paused or dead.
func (n *Network) drainAll(p *Port) {
	if p.stalls > 0 || p.dead || p.paused {
		return
	}

	for _, l := range p.out {
		if l != nil {
			n.drain(l.back)
		}
	}
}

// Kill crashes a member. Its peers are not notified, and its handler is not called again.
func (n *Network) Kill(id fabric.MemberID) {
	p := n.port(id)
	if p.dead {
		return
	}

	p.die()
	n.allPathsBroken(p)
}

// allPathsBroken calls pathBroken for p and each of its peers.
func (n *Network) allPathsBroken(p *Port) {
	for _, m := range n.members {
		if m.port != p {
			n.pathBroken(p, m.port)
		}
	}
}

// SetClock gives a member's clock an offset and a drift. A drift of 1e-6 is one microsecond per
// second, and it must be greater than -1. Now still reports Faults.ClockError as its error bound.
// On a scheduled Medium, the member's time slots follow its clock.
func (n *Network) SetClock(id fabric.MemberID, offset time.Duration, drift float64) {
	m := n.port(id).m
	m.offset = offset
	m.drift = drift
}

// pathBroken schedules a check, after LinkTimeout, of whether two members can still reach each
// other.
func (n *Network) pathBroken(a, b *Port) {
	for _, l := range []*link{a.out[b.rank], b.out[a.rank]} {
		if l != nil {
			l.gen++
			ev := n.schedule(n.now+int64(n.cfg.LinkTimeout), evCheck)
			ev.link = l
			ev.gen = l.gen
		}
	}
}

// pathRestored brings the links between two members up again, unless another fault prevents it.
func (n *Network) pathRestored(a, b *Port) {
	if a.dead || b.dead {
		return
	}

	for _, l := range []*link{a.known[b.rank], b.known[a.rank]} {
		if n.reachable(l) {
			l.gen++ // Cancel the check that pathBroken scheduled.
		}
		n.scheduleUp(l)
	}
}

// reachable reports whether the sender of l would get an answer from its peer.
func (n *Network) reachable(l *link) bool {
	if l.from.dead || l.to.dead || l.to.paused {
		return false
	}
	return !n.isCut(l.from, l.to) && !n.isCut(l.to, l.from)
}

var errLinkTimeout = errors.New("no response within the link timeout")

// check marks a link as down if it has been unreachable since the check was scheduled.
func (n *Network) check(l *link, gen uint32) {
	if l.gen == gen && !n.reachable(l) {
		n.markDown(l, errLinkTimeout)
	}
}

func (n *Network) startNemesis() {
	f := &n.cfg.Faults
	n.nemesis(f.CutEvery, n.cutAny)
	n.nemesis(f.PauseEvery, n.pauseAny)
	n.nemesis(f.StallEvery, n.stallAny)
	if n.cfg.Restart != nil {
		n.nemesis(f.KillEvery, n.killAny)
	}
}

func (n *Network) cutAny() {
	from := n.anyMember()
	to := n.anyMember()
	if from == nil || from == to {
		return
	}

	n.Cut(from.id, to.id)
	n.After(n.exponential(n.cfg.Faults.CutFor), func() {
		// Heal undoes this cut. Restoring it again could undo a later one.
		if !n.healed {
			n.Restore(from.id, to.id)
		}
	})
}

func (n *Network) pauseAny() {
	m := n.anyMember()
	if m == nil || m.port.paused {
		return
	}

	paused := m.port
	n.Pause(m.id)
	n.After(n.exponential(n.cfg.Faults.PauseFor), func() {
		// The fault ends with its incarnation.
		if m.port == paused {
			n.Resume(m.id)
		}
	})
}

func (n *Network) stallAny() {
	m := n.anyMember()
	if m == nil {
		return
	}

	stalled := m.port
	n.Stall(m.id)
	n.After(n.exponential(n.cfg.Faults.StallFor), func() {
		if m.port == stalled {
			n.Unstall(m.id)
		}
	})
}

func (n *Network) killAny() {
	m := n.anyMember()
	if m == nil || m.port.dead {
		return
	}

	n.Kill(m.id)
	n.After(n.exponential(n.cfg.Faults.KillFor), func() { n.revive(m) })
}

func (n *Network) revive(m *member) {
	if !m.port.dead || n.healed {
		return
	}
	if _, err := n.Join(m.id, n.cfg.Restart(m.id, m.inc+1)); err != nil {
		panic(err)
	}
}

// nemesis injects a recurring fault by calling strike at random intervals with the given mean,
// until Heal is called.
func (n *Network) nemesis(mean time.Duration, strike func()) {
	if mean == 0 {
		return
	}

	n.After(n.exponential(mean), func() {
		if n.healed {
			return
		}
		strike()
		n.nemesis(mean, strike)
	})
}

func (n *Network) anyMember() *member {
	if len(n.members) == 0 {
		return nil
	}
	return n.members[n.rng.IntN(len(n.members))]
}

func (n *Network) exponential(mean time.Duration) time.Duration {
	return time.Duration(n.rng.ExpFloat64() * float64(mean))
}

// Heal ends all link cuts, pauses and stalls, and permanently stops injecting new ones. It also
// stops killing members, and returns those that are currently dead.
func (n *Network) Heal() (dead []fabric.MemberID) {
	n.healed = true

	// Do not range over n.cut: the order of a map would make the run irreproducible.
	for i, a := range n.members {
		for j, b := range n.members {
			for n.cut[[2]int{i, j}] > 0 {
				n.Restore(a.id, b.id)
			}
		}
	}

	for _, m := range n.members {
		n.Resume(m.id)
		for m.port.stalls > 0 {
			n.Unstall(m.id)
		}
		if m.port.dead {
			dead = append(dead, m.id)
		}
	}
	return slices.Clip(dead)
}
