package ordered

import (
	"fmt"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// MaxMembers is the maximum number of voters in a group, which is 32.
const MaxMembers = viewchange.MaxMembers

// MaxMessage is the maximum size in bytes of a message for Send and Produce. Larger frames would
// delay the order for so long that live members are suspected. SendLarge has no limit.
const MaxMessage = 1 << 20

// The first byte of every ordered message of a Group is its kind. All kinds except kindMessage and
// kindQuery are control messages.
const (
	kindMessage     = iota // the application's message follows
	kindQuery              // the application's query follows
	kindOffer              // the sender is about to send a file to the listed receivers
	kindReceipt            // a receiver has stored a file, or has failed to
	kindCommitLarge        // a large message is delivered here
	kindCommitState        // the receivers of an archive become current here
	kindAbort              // the sender has abandoned a transfer
	kindJoining            // the sender is new in the view, or is still waiting for the state
	kindMode               // the sender has noticed that its mode differs from another member's
	kindProbe              // the sender is waiting for the applications of the listed members
	kindReport             // the sender has synced its log up to a position; see commit.go
	kindLeaving            // the sender is about to leave a volatile group
	kindProgress           // the sender has delivered the entries up to a position; see retention.go
	kindConfirm            // the sender is about to change the voters; see change.go
	kinds
)

// A mode says how a member keeps the application's state. It must be the same on all members.
type mode uint8

const (
	modeStateless mode = iota
	modeVolatile
	modeDurable
)

func (m mode) String() string {
	switch m {
	case modeStateless:
		return "no Snapshot and Restore functions"
	case modeVolatile:
		return "Snapshot and Restore without Durable"
	}
	return "Durable"
}

// maxReason bounds the length of the error text in a control message.
const maxReason = 256

// A control is a decoded control message. It identifies members by ID, which is unambiguous because
// a message is delivered only in the view in which it was sent.
type control struct {
	kind byte
	mode mode   // of the sender
	id   uint64 // ID of the transfer

	size      int64             // kindOffer
	indexSize int64             // kindOffer: the size of an archive's index
	digest    digest            // kindOffer
	receivers []fabric.MemberID // kindOffer, kindAbort, kindProbe
	sender    fabric.MemberID   // kindReceipt: the sender of the file
	reason    string            // kindReceipt, kindAbort: what failed, if anything

	// at is the position of an archive in kindOffer and kindAbort, where it is zero for a large
	// message. In kindCommitState it is the position at which the sender computed joiners. In
	// kindReport, kindProgress and kindLeaving it is the position of an entry.
	at position

	announcement announcement // kindJoining
	joiners      []joiner     // kindCommitState: the members that still need the state
	recovery     uint64       // kindCommitState: see roster.recovery
}

func appendControl(dst []byte, c *control) []byte {
	dst = append(dst, c.kind)
	dst = appendUints(dst, uint64(c.mode), c.id, uint64(c.size), uint64(c.indexSize), uint64(c.sender))
	dst = appendPosition(dst, c.at)
	dst = appendMembers(dst, c.receivers)
	dst = appendBytes(dst, c.reason[:min(len(c.reason), maxReason)])

	dst = appendVersion(dst, c.announcement.base)
	dst = appendPosition(dst, c.announcement.last)
	dst = appendUints(dst, bit(c.announcement.intact), c.recovery)

	dst = appendUints(dst, uint64(len(c.joiners)))
	for _, j := range c.joiners {
		dst = appendUints(dst, uint64(j.member), uint64(j.donor))
		dst = appendPosition(dst, j.at)
	}
	return append(dst, c.digest[:]...)
}

func parseControl(body []byte) (*control, error) {
	d := newDecoder(body)
	c := &control{
		kind:         byte(d.length(kinds - 1)),
		mode:         mode(d.length(int(modeDurable))),
		id:           d.Uvarint(),
		size:         d.size(),
		indexSize:    d.size(),
		sender:       d.member(),
		at:           d.position(),
		receivers:    d.members(),
		reason:       string(d.bytes()),
		announcement: announcement{base: d.version(), last: d.position(), intact: d.bool()},
		recovery:     d.Uvarint(),
	}
	for range d.length(viewchange.MaxMembers) {
		c.joiners = append(c.joiners, joiner{member: d.member(), donor: d.member(), at: d.position()})
	}

	// A decoder that has failed has no bytes left, so this also catches all earlier errors.
	if d.Len() != len(c.digest) || c.indexSize > c.size {
		return nil, fmt.Errorf("%w: cannot decode a %d-byte control message; "+
			"check that all members use the same version of this package", endpoint.ErrMalformed, len(body))
	}
	c.digest = digest(d.Rest())
	return c, nil
}

// A joiner records which archive a member is waiting for.
type joiner struct {
	member fabric.MemberID
	donor  fabric.MemberID // 0 until one is assigned
	at     position        // value of roster.position when the donor was assigned
}

// An announcement tells the other members what a joiner still has.
type announcement struct {
	// base is the version from which the joiner can continue. It is zero if there is none.
	base version
	// last is the position of its last entry. In a durable group, that need not be committed.
	last   position
	intact bool // see logHeader.intact
}
