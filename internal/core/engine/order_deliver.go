package engine

import (
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/core/orderlog"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// orderReceiver is the part of Order that concerns delivered frames.
type orderReceiver struct {
	log        *orderlog.Log
	scattering wire.Scattering // reused
	compared   perPeer[comparedDigests]

	comparisons uint64
	withheld    uint64
}

// comparedDigests is the result of comparing digests with one peer in one view.
type comparedDigests struct {
	view     viewchange.ViewID
	frames   uint64
	reported bool // a mismatch has been reported
}

// A DigestMismatch reports that a peer claims to have delivered other frames than this member. One of
// the two is faulty, or a sender has given them different frames.
type DigestMismatch struct {
	Peer fabric.MemberID
	// View is the number of the view in which the frames differ.
	View uint64
}

// DeliveryCounts describes what a member has delivered.
type DeliveryCounts struct {
	// Frames is the number of frames that were delivered in the current view, and Digest covers them.
	Frames uint64
	Digest orderlog.Digest
	// Comparisons counts the positions at which a peer's digest was compared with this member's.
	Comparisons uint64
	// Withheld counts the messages for this member that a third member had forwarded.
	Withheld uint64
}

// Deliveries returns the counts since the engine was created.
func (o *Order) Deliveries() DeliveryCounts {
	c := DeliveryCounts{Comparisons: o.comparisons, Withheld: o.withheld}
	c.Frames, c.Digest = o.log.Delivered()
	return c
}

// Trace returns up to limit entries of the trace that follow the one with the given number, and the
// number of the last entry that exists.
func (o *Order) Trace(after uint64, limit int) (entries []orderlog.Entry, last uint64) {
	o.confirm()
	return o.log.Read(after, limit), o.log.LastEntry()
}

// deliver records a frame, and passes on its messages for this member. It returns the hash of the body.
func (o *Order) deliver(event *endpoint.Event) (content audit.Hash) {
	// Every member records a malformed frame in the same way. A forwarded one proves nothing about its
	// sender.
	from := event.From.Member
	if err := o.scattering.Parse(from, event.Body); err != nil && !event.Relayed {
		o.out.Faults = append(o.out.Faults, endpoint.Fault{Member: from, Err: err})
	}

	content = audit.HashFrame(event.Body)
	o.log.Deliver(o.now, event, content, &o.scattering)

	for _, m := range o.scattering.Messages {
		switch {
		case m.Header.To != o.cfg.Self || from == o.cfg.Self:
		case event.Relayed:
			// The sender has left the view, and the forwarder could have forged the message. For raft it
			// is as if the sender had failed a moment earlier.
			o.withheld++
		default:
			o.out.Ordered = append(o.out.Ordered, m)
		}
	}
	clear(o.scattering.Messages) // They would keep the frame alive.
	return content
}

// confirm tells the log what all members have received.
func (o *Order) confirm() {
	if o.endpoint != nil {
		b := o.endpoint.ViewChange()
		o.log.Confirm(b.ViewID(), b.Safe())
	}
}

// appendDigests appends the section with this member's digests to its row.
func (o *Order) appendDigests(b []byte) []byte {
	o.confirm()
	return o.log.AppendSection(b)
}

// compareDigests compares the digests in the row of p with this member's.
func (o *Order) compareDigests(p *peer, row *fabric.Row) error {
	c, err := o.log.Compare(row.Sections)
	if err != nil {
		return wire.Refused(p.id, wire.RefusedOrder, "%w", err)
	}

	view := o.endpoint.ViewChange().ViewID()
	last := o.compared.of(p.id)
	if last.view != view {
		*last = comparedDigests{view: view}
	}
	if c.Frames > last.frames {
		last.frames = c.Frames
		o.comparisons++
	}

	// A chain that differs once differs until the end of the view.
	if last.reported || (!c.Differs && !c.PreviousDiffers) {
		return nil
	}
	last.reported = true

	mismatch := DigestMismatch{Peer: p.id, View: view.Number}
	if !c.Differs {
		mismatch.View--
	}
	o.out.Mismatches = append(o.out.Mismatches, mismatch)
	return nil
}
