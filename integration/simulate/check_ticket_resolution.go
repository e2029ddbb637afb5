package simulate

import (
	"time"

	"github.com/raftdv/dv/fabric"
)

// This file checks that every sent frame is reported to its sender as acknowledged or lost, exactly
// once and in bounded time (invariant F2). An acknowledged frame must be in the receiver's memory.

// resolveSlack is how long after its deadline the outcome of a frame may be reported. A port only
// notices expiry when its timer fires, and it may know that frames after a lost one have arrived.
const resolveSlack = time.Second

func (l *ledger) resolved(n *node, r *fabric.Resolution) {
	p := l.find(r.Ticket, l.c.member(r.To))
	switch {
	case p == nil || p.from != n.m || p.fromInc != n.inc:
		l.c.fail("F2", "%s is notified of the outcome of frame %d to %s, which it never sent", n.m.id, r.Ticket, r.To)
		return
	case p.fate != open:
		l.c.fail("F2", "the outcome of frame %d from %s to %s is reported twice", r.Ticket, n.m.id, r.To)
		return
	case l.overdue(p):
		l.c.fail("F2", "the outcome of frame %d from %s to %s is reported late, %v after it was sent",
			r.Ticket, n.m.id, r.To, l.c.net.Now()-p.at)
	}

	b := &l.lanesOf(p.from, p.to)[p.lane]
	p.fate = lost
	// If either end has restarted, the lane's counters were reset and no longer include the frame.
	if b.fromInc == p.fromInc && b.toInc == p.toInc {
		b.openBytes -= int(p.weight)
	}
	if !r.Acked() {
		return
	}

	p.fate = acked
	b.moved = l.c.net.Now()
	if !p.delivered && b.toInc == p.toInc {
		b.ackedBytes += int(p.weight)
		l.held(p, b)
	}
}

// overdue reports whether frame p should by now have been reported as acknowledged or lost. The
// deadline is extended while other frames of its traffic class make progress on the link, and while
// the sender is not running.
func (l *ledger) overdue(p *sentFrame) bool {
	moved := l.lanesOf(p.from, p.to)[p.lane].moved
	return l.c.net.Now() > fabric.ExpiryTime(max(p.at, p.from.up), moved, ticketTimeout)+resolveSlack
}

// running reports whether the incarnation that sent p is alive and not paused.
func (p *sentFrame) running() bool {
	return p.from.running() && p.from.node.inc == p.fromInc
}

// look reports a frame whose outcome is overdue.
func (l *ledger) look() {
	for l.oldest < len(l.frames) && l.frames[l.oldest].fate != open {
		l.oldest++
	}

	for i := l.oldest; i < len(l.frames); i++ {
		p := &l.frames[i]
		if l.c.net.Now()-p.at < ticketTimeout {
			return // All later frames are younger still.
		}
		if p.fate == open && p.running() && l.overdue(p) {
			l.c.fail("F2", "a frame from %s to %s, sent at %v, was never reported as acknowledged or lost",
				p.from.id, p.to.id, p.at)
			return
		}
	}
}

// end checks at the end of a run that every acknowledged frame was delivered. By then the cluster
// has sent nothing but raft heartbeats for longer than the acknowledgement timeout. Frames of a
// sender that has restarted are exempt, because the receiver may drop them.
func (l *ledger) end() {
	l.look()

	for i := range l.frames {
		p := &l.frames[i]
		deliverable := p.to.running() && p.to.node.inc == p.toInc && p.from.node.inc == p.fromInc
		if p.fate == acked && !p.delivered && deliverable {
			l.c.fail("F2", "a frame from %s to %s, sent at %v, was acked and never delivered", p.from.id, p.to.id, p.at)
			return
		}
	}
}
