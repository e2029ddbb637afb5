package simulate

import "github.com/raftdv/dv/fabric"

// delivered checks that on each ordered channel (lane) from a sender to a receiver, the delivered
// frames are a prefix of the sent frames, in order and without duplicates, except for reported gaps
// (invariant F1).
func (l *ledger) delivered(n *node, from fabric.MemberID, f *fabric.Frame) {
	p := l.find(f.Stream, n.m)
	switch {
	case p == nil || p.from.id != from:
		l.c.fail("F1", "%s receives frame %d from %s, which was never sent to it", n.m.id, f.Stream, from)
		return
	case p.fate == refused:
		l.c.fail("F1", "%s receives frame %d from %s, which was refused", n.m.id, f.Stream, from)
		return
	case p.delivered:
		l.c.fail("F1", "%s receives frame %d from %s twice", n.m.id, f.Stream, from)
		return
	case p.toInc != n.inc:
		l.c.fail("F1", "%s.%d receives frame %d from %s, which was sent to incarnation %d",
			n.m.id, n.inc, f.Stream, from, p.toInc)
	case p.lane != f.Lane || p.digest != sum(f.Prefix, f.Body):
		l.c.fail("F1", "%s receives an altered copy of frame %d from %s", n.m.id, f.Stream, from)
	}

	b := &l.lanesOf(p.from, n.m)[p.lane]
	l.session(b, n, p.fromInc, f.Link)
	if p.fromInc < b.inFrom {
		l.c.fail("F1", "%s receives frame %d from incarnation %d of %s after a frame from incarnation %d",
			n.m.id, f.Stream, p.fromInc, from, b.inFrom)
	}
	if f.Link != b.expected || f.Link != p.seq {
		l.c.fail("F1", "%s expects sequence %d from %s in lane %v but receives %d, which was sent as %d",
			n.m.id, b.expected, from, p.lane, f.Link, p.seq)
	}

	if l.c.net.Now()-p.at > slowFrame && p.lane != fabric.LaneBulk {
		l.c.checks.elections.violateUntil("slow frame", l.c.net.Now())
	}

	b.expected = f.Link + 1
	p.delivered = true
	if p.fate == acked {
		b.ackedBytes -= int(p.weight)
	}
}

// session restarts the expected frame numbering if the sender or the receiver has restarted. A gap
// report does not name the sender's incarnation, so after a gap the next frame determines whether
// the sender has restarted.
func (l *ledger) session(b *laneState, n *node, fromInc, link uint64) {
	receiverRestarted := b.inTo != n.inc
	senderRestarted := fromInc > b.inFrom
	if b.inFrom == 0 {
		senderRestarted = link == 1
	}

	switch {
	case receiverRestarted || senderRestarted:
		b.inFrom = fromInc
		b.inTo = n.inc
		b.expected = 1
	case b.inFrom == 0:
		b.inFrom = fromInc
	}
}

// gap checks that a reported gap begins at the frame that the receiver expects next.
func (l *ledger) gap(n *node, from fabric.MemberID, gap fabric.Gap) {
	b := &l.lanesOf(l.c.member(from), n.m)[gap.Lane]
	senderRestarted := gap.First == 1 && b.expected != 1
	if senderRestarted || b.inTo != n.inc {
		// The next frame identifies the sender's incarnation.
		b.inFrom = 0
		b.inTo = n.inc
		b.expected = 1
	}

	if gap.First != b.expected || gap.Count == 0 {
		l.c.fail("F1", "%s expects sequence %d from %s in lane %v but a gap of %d+%d is reported",
			n.m.id, b.expected, from, gap.Lane, gap.First, gap.Count)
	}
	b.expected = gap.First + gap.Count
}
