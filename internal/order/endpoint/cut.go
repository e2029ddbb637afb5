package endpoint

import (
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
)

// A view change waits until all remaining members have the frames of the cut. If a member keeps lacking some, the
// fault lies either with that member or with those that have the frames. The local member decides by its own
// links: if it sends the frames in vain, it suspects their receiver. If it has none to send, their holders have
// failed to reach it too, and it suspects those. The members of a well-connected majority therefore agree.

// maxCutStalls is how long, in units of StallAfter, a member may lack frames of the cut while some keep arriving.
// The backlog of a slow link can take minutes, in which the group delivers nothing new.
const maxCutStalls = 6

// A cutLag records how long a member has lacked frames of the cut, regardless of new ballots.
type cutLag struct {
	missing     uint64
	began       time.Duration // when the member began to lack frames
	since       time.Duration // when missing last changed
	repairedAt  time.Duration // when the local member last retransmitted those frames
	forwardedAt time.Duration // when it last forwarded a frame to that member at another's request, or 0
}

// checkCut retransmits the frames for which a view change waits, and suspects the members that hold it up. If late
// is true, all measurements start again.
func (e *Endpoint) checkCut(late bool) {
	if _, overdue := e.lacksCutFor(e.cfg.Self, &e.ownCutLag, late); overdue {
		e.suspectAll(e.core.barrier.CutHolders(e.cfg.Self))
	}

	repairEvery := e.cfg.StallAfter / 2
	for _, p := range e.peers {
		l := &p.stall.cutLag
		stuckFor, overdue := e.lacksCutFor(p.id, l, late)
		if overdue {
			e.suspectAll(e.blameForCut(p))
		}
		if stuckFor >= repairEvery && e.now.Mono-l.repairedAt >= repairEvery {
			e.repairCut(p)
		}
	}
}

// lacksCutFor returns how long a member has lacked the same frames of the cut, and whether the view change should
// stop waiting for them. Votes do not count as progress here, because a stalled member votes in each new ballot.
func (e *Endpoint) lacksCutFor(id fabric.MemberID, l *cutLag, late bool) (stuckFor time.Duration, overdue bool) {
	now := e.now.Mono
	missing, known := e.core.barrier.MissingFromCut(id)
	_, running := e.core.barrier.Ballot()

	restart := late || !running || l.missing == 0
	if restart {
		l.began = now
	}
	if restart || (known && missing != l.missing) {
		l.missing = missing
		l.since = now
	}
	if !known || missing == 0 {
		return 0, false
	}

	stuckFor = now - l.since
	overdue = stuckFor >= maxLagStalls*e.cfg.StallAfter || now-l.began >= maxCutStalls*e.cfg.StallAfter
	if overdue {
		// The ballot that excludes the suspects has another cut, which gets its own time.
		l.began = now
	}
	return stuckFor, overdue
}

// blameForCut returns the members whose fault it is that a peer lacks frames of the cut.
func (e *Endpoint) blameForCut(p *peer) []fabric.MemberID {
	holders := e.core.barrier.CutHolders(p.id)
	forwardedAt := p.stall.cutLag.forwardedAt
	forwards := forwardedAt != 0 && e.now.Mono-forwardedAt < 2*e.cfg.StallAfter

	// With turns, no frames pass through a member outside the view.
	cannotTell := e.cfg.Turns && e.core.rank < 0
	if slices.Contains(holders, e.cfg.Self) || forwards || cannotTell {
		return []fabric.MemberID{p.id}
	}
	return holders
}

func (e *Endpoint) suspectAll(ids []fabric.MemberID) {
	for _, id := range ids {
		if p := e.peer(id); p != nil && !p.stall.suspected(e.now.Mono) {
			e.suspectForStall(p)
		}
	}
}

// repairCut retransmits the frames of the cut that a peer lacks and the local member has.
func (e *Endpoint) repairCut(p *peer) {
	p.stall.cutLag.repairedAt = e.now.Mono
	if e.canResend(p) {
		e.core.repair(p.id)
	}
	if e.cfg.Turns {
		return
	}

	// The members outside the view have no frames of their own to send, and a majority may need their suspicions.
	relays := e.core.barrier.Relays(p.id)
	for i, via := range relays {
		_, inView := e.core.memberRank(via)
		isOnlyRoute := i == 0 && !e.canReach(p.id)
		if !inView || isOnlyRoute {
			e.core.repairVia(via, p.id)
		}
	}
}

// noteForwarded records a frame that the local member has forwarded, if f is a request to do so.
func (e *Endpoint) noteForwarded(f *fabric.Frame) {
	to, _ := parseForwardTo(f)
	if p := e.peer(to); p != nil {
		p.stall.cutLag.forwardedAt = e.now.Mono
	}
}
