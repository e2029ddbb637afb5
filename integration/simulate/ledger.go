package simulate

import (
	"errors"
	"hash/crc32"
	"time"

	"github.com/raftdv/dv/fabric"
)

// A ledger records every frame that a port accepted for sending. Frames are indexed by their stream
// sequence number, which is unique within a run and which ports do not interpret. The ledger sits
// between the nodes and their ports, where it checks frame order, delivery reports and queue limits
// (invariants F1 to F3).
type ledger struct {
	c *cluster
	// frames[start[s]:start[s+1]] are the records for stream sequence s, one per destination.
	frames []sentFrame
	start  []int
	oldest int // index of the first record that may be unresolved
	lanes  [][]*[fabric.Lanes]laneState
}

// A sentFrame records one frame for one destination.
type sentFrame struct {
	from, to       *member
	fromInc, toInc uint64
	seq            uint64 // sequence number of the frame on its link
	at             time.Duration
	digest         uint32
	weight         int32
	lane           fabric.Lane
	fate           fate
	delivered      bool
}

type fate uint8

const (
	open fate = iota
	acked
	lost
	refused
)

// laneState tracks the frames on one lane (an independently ordered channel) from one member to
// another.
type laneState struct {
	fromInc, toInc uint64 // incarnations of both ends, as seen by the sender
	accepted       uint64 // number of accepted frames, which is also the last link sequence
	openBytes      int
	ackedBytes     int           // acknowledged but not yet delivered
	moved          time.Duration // time of the last acknowledgement

	inFrom, inTo uint64 // incarnations of both ends, as seen by the receiver; inFrom is zero if unknown
	expected     uint64
}

// frameOverhead is the per-frame queue overhead in fabric/sim, in bytes.
const frameOverhead = 32

func newLedger(c *cluster) ledger { return ledger{c: c, start: []int{0, 0}} }

// lanesOf returns the lanes from one member to another. The table grows as members join.
func (l *ledger) lanesOf(from, to *member) *[fabric.Lanes]laneState {
	n := max(from.rank, to.rank)
	for len(l.lanes) <= n {
		l.lanes = append(l.lanes, nil)
	}

	row := l.lanes[from.rank]
	for len(row) <= n {
		row = append(row, new([fabric.Lanes]laneState))
	}
	l.lanes[from.rank] = row
	return row[to.rank]
}

// find returns the record of a frame for the given destination, or nil.
func (l *ledger) find(stream uint64, to *member) *sentFrame {
	if stream == 0 || stream+1 >= uint64(len(l.start)) {
		return nil
	}

	for i := l.start[stream]; i < l.start[stream+1]; i++ {
		if p := &l.frames[i]; p.to == to {
			return p
		}
	}
	return nil
}

func sum(prefix, body []byte) uint32 {
	return crc32.Update(crc32.Checksum(prefix, castagnoli), castagnoli, body)
}

// A watchedPort records a node's outgoing frames in the ledger.
type watchedPort struct {
	fabric.Port
	n *node
}

func (c *cluster) portOf(n *node) fabric.Port {
	var p fabric.Port = n.sim
	if h := c.cfg.hooks.port; h != nil {
		p = h(c, n.m.id, p)
	}
	return &watchedPort{Port: p, n: n}
}

// Send records the batch before passing it on, because the port may call its handler synchronously.
func (w *watchedPort) Send(batch []fabric.Outgoing) error {
	l := &w.n.c.checks.ledger
	first := len(l.start) - 1
	for i := range batch {
		l.enter(w.n, &batch[i])
	}

	err := w.Port.Send(batch)
	if se, ok := errors.AsType[*fabric.SendError](err); ok {
		for _, r := range se.Refused {
			if p := l.find(batch[r.Index].Stream, w.n.c.member(r.To)); p != nil {
				p.fate = refused
			}
		}
	}

	// Refused frames take no sequence number, so the others can be numbered only now.
	for i := l.start[first]; i < len(l.frames); i++ {
		if p := &l.frames[i]; p.fate != refused {
			l.accept(p)
		}
	}
	return err
}

// enter adds a record for each destination of o.
func (l *ledger) enter(n *node, o *fabric.Outgoing) {
	for i, to := range o.To {
		b := &l.lanesOf(n.m, l.c.member(to))[o.Lane]
		l.frames = append(l.frames, sentFrame{
			from:    n.m,
			to:      l.c.member(to),
			fromInc: n.inc,
			toInc:   b.toInc,
			at:      l.c.net.Now(),
			lane:    o.Lane,
			digest:  sum(o.Prefix[i], o.Body),
			weight:  int32(len(o.Prefix[i]) + len(o.Body) + frameOverhead),
		})
	}
	l.start = append(l.start, len(l.frames))
}

// accept gives a frame that the port did not refuse its sequence number on the link.
func (l *ledger) accept(p *sentFrame) {
	b := &l.lanesOf(p.from, p.to)[p.lane]
	b.accepted++
	p.seq = b.accepted
	b.openBytes += int(p.weight)
	l.bounded(p, b)
}

// A watchedHandler checks a port's callbacks against the ledger and forwards them to the node.
type watchedHandler struct{ n *node }

func (c *cluster) handlerOf(n *node) fabric.Handler {
	var h fabric.Handler = &watchedHandler{n: n}
	if wrap := c.cfg.hooks.handler; wrap != nil {
		h = wrap(c, n.m.id, h)
	}
	return h
}

func (w *watchedHandler) Deliver(from fabric.MemberID, frames []fabric.Frame) {
	for i := range frames {
		w.n.c.report.Frames++
		w.n.c.checks.ledger.delivered(w.n, from, &frames[i])
	}
	w.n.Deliver(from, frames)
}

func (w *watchedHandler) Gap(from fabric.MemberID, gap fabric.Gap) {
	w.n.c.checks.ledger.gap(w.n, from, gap)
	w.n.Gap(from, gap)
}

func (w *watchedHandler) Row(from fabric.MemberID, row fabric.Row) {
	w.n.c.report.Rows++
	w.n.Row(from, row)
}

func (w *watchedHandler) Resolve(settled []fabric.Resolution) {
	for i := range settled {
		w.n.c.checks.ledger.resolved(w.n, &settled[i])
	}
	w.n.Resolve(settled)
}

// Link resets the frame numbering when a link comes up after either end has restarted.
func (w *watchedHandler) Link(peer fabric.MemberID, s fabric.LinkState) {
	if s.Up {
		lanes := w.n.c.checks.ledger.lanesOf(w.n.m, w.n.c.member(peer))
		for i := range lanes {
			b := &lanes[i]
			if b.fromInc != w.n.inc || b.toInc != s.Incarnation {
				b.fromInc = w.n.inc
				b.toInc = s.Incarnation
				b.accepted = 0
				b.openBytes = 0
				b.ackedBytes = 0
			}
		}
	}

	w.n.Link(peer, s)
}
