package ordered

import (
	"fmt"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// A beacon tells a peer how its sender stands in its group. Unlike a row, it also passes between processes that
// share no view, such as a voter and a newcomer. Each beacon replaces the previous one, so any may be lost.
type beacon struct {
	incarnation uint64
	serial      uint64
	mode        mode
	standing
	addresses addressBook
}

// A standing is the part of a beacon whose changes are sent at once.
type standing struct {
	// view is the latest known view. Its origin is the ID of the group, or zero if the sender has none yet.
	view *viewchange.View
	// savedEpoch is the epoch in which the sender could vote after a crash. settledEpoch is the latest one that
	// a majority of its voters is known to have saved, so that they no longer need the earlier voters.
	savedEpoch   uint64
	settledEpoch uint64

	isWorking bool // the sender belongs to the view, which is not changing
	hasState  bool // it has also caught up with the group's state
	isIntact  bool // it would count toward a majority after a restart of all members

	invited process // see membership.enroll
}

// A process identifies one run of a member.
type process struct {
	member      fabric.MemberID
	incarnation uint64
}

func appendBeacon(dst []byte, b *beacon) []byte {
	dst = append(dst, endpoint.FlagBeacon)
	dst = appendUints(dst, b.incarnation, b.serial, uint64(b.mode))
	dst = appendBytes(dst, viewchange.AppendView(nil, b.view))
	dst = appendUints(dst, b.savedEpoch, b.settledEpoch)
	dst = appendUints(dst, bit(b.isWorking), bit(b.hasState), bit(b.isIntact))
	dst = appendUints(dst, uint64(b.invited.member), b.invited.incarnation)
	return appendAddresses(dst, b.addresses)
}

// parseBeacon decodes a body that begins with endpoint.FlagBeacon.
func parseBeacon(body []byte) (*beacon, error) {
	d := newDecoder(body[1:])
	b := &beacon{incarnation: d.Uvarint(), serial: d.Uvarint(), mode: mode(d.length(int(modeDurable)))}
	view, err := viewchange.ParseView(d.bytes())
	b.standing = standing{
		view:         view,
		savedEpoch:   d.Uvarint(),
		settledEpoch: d.Uvarint(),
		isWorking:    d.bool(),
		hasState:     d.bool(),
		isIntact:     d.bool(),
		invited:      process{member: d.member(), incarnation: d.Uvarint()},
	}
	b.addresses = d.addresses()

	if err != nil || d.Failed() {
		return nil, fmt.Errorf("%w: cannot decode a %d-byte beacon", endpoint.ErrMalformed, len(body))
	}
	return b, nil
}
