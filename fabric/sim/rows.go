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

	// The other peers get the row when their RowInterval has passed.
	for _, l := range p.out {
		if l != nil && l.row.sent < p.published {
			p.n.armRow(l, l.row.nextAt)
		}
	}
	return nil
}

// sendRow sends the member's row over l and arms its retransmission timer.
func (n *Network) sendRow(l *link) {
	l.row.sent = l.from.published
	l.row.nextAt = n.now + int64(n.cfg.RowInterval)

	if n.hasMedium() {
		n.queueRow(l)
	} else {
		l.from.stats(l.to.rank).RowsSent++
		n.packet(l, event{kind: evRow, link: l, row: l.from.row, lo: l.row.sent})
	}
	n.armRow(l, n.now+n.rto(l, l.row.backoff))
}

// armRow ensures that the link's row timer fires no later than at.
func (n *Network) armRow(l *link, at int64) {
	at = max(at, n.now)
	if l.row.timing && l.row.timerAt <= at {
		return
	}
	l.row.timing = true
	l.row.timerAt = at
	n.schedule(at, evRowTimer).link = l
}

// rowTimer sends the member's row if its latest version has not been sent or acknowledged yet. The
// row is thus retransmitted until the peer has it (rule P5).
func (n *Network) rowTimer(l *link) {
	if l.row.superseded(n.now) {
		return
	}
	l.row.timing = false

	p := l.from
	if l.row.acked == p.published || p.out[l.to.rank] != l {
		l.row.backoff = 0
		return
	}

	if l.row.sent == p.published && l.row.backoff < maxBackoff {
		l.row.backoff++
	}
	n.sendRow(l)
}

// rowArrives receives a version of the peer's row. While the handler is stalled, only the latest
// version is kept.
func (n *Network) rowArrives(l *link, ev *event) {
	if !n.accepts(l) {
		return
	}

	s := l.to.stats(l.from.rank)
	row := ev.row
	if ev.corrupt {
		s.Refused++
		return
	}

	if ev.lo > l.rowCount {
		if n.cfg.Wire {
			row = n.rowOverWire(row)
		}
		l.rowCount = ev.lo
		l.rowIn = row
		s.RowsReceived++
		n.drain(l)
	}

	// Acknowledge an old version too, because the previous ack may have been lost.
	if n.hasMedium() {
		n.queueRowAck(l)
		return
	}
	n.packet(l.back, event{kind: evRowAck, link: l, lo: l.rowCount})
}
