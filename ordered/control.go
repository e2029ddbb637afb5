package ordered

import (
	"fmt"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
)

// The first byte of every ordered message of a Group is its kind. All kinds except kindMessage are
// control messages.
const (
	kindMessage     = iota // the application's message follows
	kindOffer              // the sender is about to send a file to the listed receivers
	kindReceipt            // a receiver has stored a file, or has failed to
	kindCommitLarge        // a large message is delivered here
	kindCommitState        // the receivers of a snapshot become current here
	kindAbort              // the sender has abandoned a transfer
	kindJoining            // the sender is waiting for the state
	kindStateless          // the sender has no Snapshot and Restore functions
	kindProbe              // the sender is a producer that is waiting for the listed consumer
	kinds
)

// maxReason bounds the length of the error text in a control message.
const maxReason = 256

// A control is a decoded control message. It identifies members by ID, which is unambiguous because
// a message is delivered only in the view in which it was sent.
type control struct {
	kind byte
	id   uint64 // ID of the transfer

	size      int64             // kindOffer
	digest    digest            // kindOffer
	receivers []fabric.MemberID // kindOffer, kindProbe
	sender    fabric.MemberID   // kindReceipt: the sender of the file
	reason    string            // kindReceipt, kindAbort: what failed, if anything

	// at is the position of a snapshot in kindOffer and kindAbort, where it is zero for a large
	// message. In kindCommitState it is the position at which the sender computed joiners. In
	// kindJoining it is the version of the sender's state.
	at      position
	joiners []joiner // kindCommitState: the members that still need the state
}

func appendControl(dst []byte, c *control) []byte {
	dst = append(dst, c.kind)
	dst = appendUints(dst, c.id, uint64(c.size), uint64(c.sender), c.at.view, c.at.index)
	dst = appendMembers(dst, c.receivers)
	dst = appendBytes(dst, c.reason[:min(len(c.reason), maxReason)])

	dst = appendUints(dst, uint64(len(c.joiners)))
	for _, j := range c.joiners {
		dst = appendUints(dst, uint64(j.member), uint64(j.donor), j.at.view, j.at.index)
	}
	return append(dst, c.digest[:]...)
}

func parseControl(body []byte) (*control, error) {
	d := decoder{rest: body}
	c := &control{
		kind:      byte(d.length(kinds - 1)),
		id:        d.uint(),
		size:      int64(d.uint()),
		sender:    d.member(),
		at:        d.position(),
		receivers: d.members(),
		reason:    string(d.bytes()),
	}
	for range d.length(barrier.MaxMembers) {
		c.joiners = append(c.joiners, joiner{member: d.member(), donor: d.member(), at: d.position()})
	}

	// A decoder that has failed has no bytes left, so this also catches all earlier errors.
	if len(d.rest) != len(c.digest) || c.size < 0 {
		return nil, fmt.Errorf("%w: cannot decode a %d-byte control message; "+
			"check that all members use the same version of this package", ErrMalformed, len(body))
	}
	c.digest = digest(d.rest)
	return c, nil
}
