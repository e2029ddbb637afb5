package endpoint

import (
	"time"

	"github.com/raftdv/dv/fabric"
)

// A large frame can take seconds on a slow link, during which no row shows any progress. Bypassing the order,
// retransmitting the frame or suspecting its receivers would only add to the load of that link. The timers for
// these measures therefore wait while the port is still sending the frame, and the peer keeps acknowledging.
//
// A peer gets no such allowance once a majority has the frame. The sender's link is then not the bottleneck.

// MaxTransfer bounds the time for which one frame may be in transit before those timers run. It is twice the time
// that a schedule allows for its largest value.
const MaxTransfer = 5 * time.Second

// A transfer describes the local member's frames that are on their way to one peer, in the current view.
type transfer struct {
	acked uint64 // the highest sequence number that the port has reported as acknowledged

	seq     uint64        // the frame that was last found in transit, or 0
	since   time.Duration // when that frame was first found in transit
	movedAt time.Duration // when it last made progress, at most MaxTransfer after since
}

// Acked records that the port has reported a frame as acknowledged by a peer.
func (e *Endpoint) Acked(to fabric.MemberID, s *Send) {
	p := e.peer(to)
	m, ok := e.core.parseSend(s)
	if p == nil || !ok {
		return
	}

	if m.view == e.core.viewID && !m.relayed {
		t := e.transferTo(p)
		t.acked = max(t.acked, m.seq)
	}
}

// Transferring records that the port is waiting for a peer's acks, and that the last one arrived at the given time.
// A caller that uses it must also call Acked.
func (e *Endpoint) Transferring(now Instant, id fabric.MemberID, ackedAt time.Duration) {
	e.setNow(now)
	p := e.peer(id)
	if p == nil {
		return
	}
	seq, ok := e.inTransit(p)
	if !ok {
		return
	}

	t := e.transferTo(p)
	if t.seq != seq {
		t.seq = seq
		t.since = e.now.Mono
	}
	t.movedAt = min(ackedAt, t.since+MaxTransfer)
	p.stall.excuse(e.core.rank, t.movedAt)
}

// transferTo returns the state of the transfer to a peer. Sequence numbers begin anew in each view.
func (e *Endpoint) transferTo(p *peer) *transfer {
	if p.transferView != e.core.viewID {
		p.transferView = e.core.viewID
		p.transfer = transfer{}
	}
	return &p.transfer
}

// inTransit returns the first of the local member's frames that a peer lacks. ok is false unless the port is still
// sending that frame, and no majority has it.
func (e *Endpoint) inTransit(p *peer) (seq uint64, ok bool) {
	rank, inView := e.core.memberRank(p.id)
	if !inView {
		return 0, false
	}

	vc := e.core.viewChange
	seq = vc.ReceivedBy(rank, e.core.rank) + 1
	wasSent := seq <= vc.Received(e.core.rank)

	// A frame that the peer has acknowledged and then dropped needs a retransmission.
	if !wasSent || seq <= e.transferTo(p).acked {
		return 0, false
	}
	return seq, !vc.IsMajority(func(id fabric.MemberID) bool { return e.hasFrame(id, seq) })
}

// hasFrame reports whether a member is known to have the local member's frame seq.
func (e *Endpoint) hasFrame(id fabric.MemberID, seq uint64) bool {
	rank, inView := e.core.memberRank(id)
	if !inView {
		return false
	}
	return rank == e.core.rank || !e.core.viewChange.Lacks(rank, e.core.rank, seq)
}

// majorityMovedAt returns the latest time at which each member of some majority either had the local member's frame
// seq, or was receiving frames. It returns 0 if there is no such time.
func (e *Endpoint) majorityMovedAt(seq uint64) (latest time.Duration) {
	for _, candidate := range e.peers {
		at := e.transferTo(candidate).movedAt
		kept := func(id fabric.MemberID) bool {
			p := e.peer(id)
			return e.hasFrame(id, seq) || (p != nil && e.transferTo(p).movedAt >= at)
		}

		if at > latest && e.core.viewChange.IsMajority(kept) {
			latest = at
		}
	}
	return latest
}
