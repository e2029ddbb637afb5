package sim

import (
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/port"
)

// Publish implements [fabric.Port].
func (p *Port) Publish(row fabric.Row, prompt []fabric.MemberID) error {
	if p.dead {
		return fabric.ErrClosed
	}
	if err := port.CheckRow(p.m.id, &row, p.row); err != nil {
		return err
	}
	row.Sections = p.n.copyBytes(row.Sections)
	p.row = &row
	p.published++
	for _, id := range prompt {
		if r, ok := p.n.rank[id]; ok && p.out[r] != nil {
			p.n.sendRow(p.out[r])
		}
	}
	for _, l := range p.out {
		if l != nil && l.rowSent < p.published {
			p.n.armRow(l, l.rowNext)
		}
	}
	return nil
}

// sendRow sends the member's latest published state (its row) over l and arms its retransmission
// timer.
func (n *Network) sendRow(l *link) {
	l.rowSent = l.from.published
	l.rowNext = n.now + int64(n.cfg.RowInterval)
	if n.hasMedium() {
		n.queueRow(l)
	} else {
		l.from.stats(l.to.rank).RowsSent++
		n.packet(l, event{kind: evRow, link: l, row: l.from.row, lo: l.rowSent})
	}
	n.armRow(l, n.now+n.rto(l.rowTries))
}

// armRow ensures that the timer that sends the member's published state (its row) on the link fires
// no later than at.
func (n *Network) armRow(l *link, at int64) {
	at = max(at, n.now)
	if l.rowTiming && l.rowAt <= at {
		return
	}
	l.rowTiming, l.rowAt = true, at
	n.schedule(at, evRowTimer).link = l
}

// rowTimer sends the member's latest published state (its row) if it has not been sent or
// acknowledged yet. The latest row is thus retransmitted until the peer has it (rule P5).
func (n *Network) rowTimer(l *link) {
	if !l.rowTiming || n.now < l.rowAt {
		return // superseded by an earlier timer
	}
	l.rowTiming = false
	p := l.from
	if l.rowAcked == p.published || p.out[l.to.rank] != l {
		l.rowTries = 0
		return
	}
	if l.rowSent == p.published {
		l.rowOut = l.rowOut[:0] // assume that the state updates in flight were lost
		if l.rowTries < maxBackoff {
			l.rowTries++
		}
	}
	n.sendRow(l)
}

// rowArrives receives a version of the peer's published state (its row). While the handler is
// stalled, only the latest row is kept.
func (n *Network) rowArrives(l *link, ev *event) {
	if !n.accepts(l) {
		return
	}
	s, row := l.to.stats(l.from.rank), ev.row
	if ev.corrupt {
		s.Refused++
		return
	}
	if ev.lo > l.rowCount {
		if n.cfg.Wire {
			row = n.rowOverWire(row)
		}
		l.rowCount, l.rowIn = ev.lo, row
		s.RowsReceived++
		n.drain(l)
	}
	if n.hasMedium() {
		n.queueRowAck(l)
		return
	}
	n.packet(l.back, event{kind: evRowAck, link: l, lo: l.rowCount})
}
