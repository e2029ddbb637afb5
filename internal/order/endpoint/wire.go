package endpoint

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/decode"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// The body of an agreed or safe frame begins with the following header. Sizes are in bytes,
// integers are little-endian, and fields without a size are uvarints.
//
//	flags (1): 1 if the frame was forwarded on behalf of another member, otherwise 0
//	view: origin, number, hash (8)
//	sender: ID (8, only if forwarded), incarnation (8), generation
//
// Other values of the first byte identify control frames:
//
//	2: a view follows, encoded by package viewchange
//	4: another member's row follows, encoded by package fabric
//	8: a forwarding request; the destination's ID (8) and the body of a forwarded frame follow
//	16: a packet of a flow follows; only an ordered.Group sends these
//	32: a beacon of a group follows
//
// A forwarded frame keeps the stream number and timestamp of its original sender. The sender of any
// other frame is identified by the port.
const (
	flagForwarded = 1
	flagView      = 2
	flagRow       = 4
	flagForwardTo = 8
)

// A Driver passes the frames that begin with these bytes to its caller.
const (
	FlagPacket = 16
	FlagBeacon = 32
)

// typicalHeader is enough bytes for that header, unless its numbers are very large.
const typicalHeader = 32

// ErrMalformed is returned for a frame that cannot be decoded.
var ErrMalformed = errors.New("ordered: malformed frame")

// A message is a decoded totally ordered frame (class agreed or safe).
type message struct {
	from      viewchange.Instance
	view      viewchange.ViewID
	seq       uint64
	timestamp fabric.Timestamp
	class     fabric.Class
	body      []byte
	// relayed reports that the message was forwarded and could be forged. The last hop may be its
	// original sender; see core.repairVia.
	relayed  bool
	waitsFor fabric.MemberID // the member that delays delivery the most; see Event.WaitedFor
}

// appendMessage appends the frame body of m to dst. The frame is marked as forwarded unless self is
// its sender.
func appendMessage(dst []byte, m *message, self fabric.MemberID) []byte {
	forwarded := m.from.Member != self
	var flags byte
	if forwarded {
		flags = flagForwarded
	}
	dst = append(dst, flags)

	le := binary.LittleEndian
	dst = binary.AppendUvarint(dst, m.view.Origin)
	dst = binary.AppendUvarint(dst, m.view.Number)
	dst = le.AppendUint64(dst, m.view.Hash)

	if forwarded {
		dst = le.AppendUint64(dst, uint64(m.from.Member))
	}
	dst = le.AppendUint64(dst, m.from.Incarnation)
	dst = binary.AppendUvarint(dst, uint64(m.from.Generation))

	return append(dst, m.body...)
}

// newFrame returns the frame body with which the sender of m sends the concatenated parts. m must have no
// body yet.
func newFrame(m *message, parts [][]byte) []byte {
	// Both slices normally stay on the stack.
	header := appendMessage(make([]byte, 0, typicalHeader), m, m.from.Member)
	all := append(make([][]byte, 0, 3), header)

	// Unlike make, Join does not clear the memory that it is about to fill.
	return bytes.Join(append(all, parts...), nil)
}

// parseView decodes the view in f. It returns nil if f is another kind of frame.
func parseView(from fabric.MemberID, f *fabric.Frame) (*viewchange.View, error) {
	if f.Class != fabric.ClassAgreed || len(f.Body) == 0 || f.Body[0] != flagView {
		return nil, nil
	}

	v, err := viewchange.ParseView(f.Body[1:])
	if err != nil {
		return nil, fmt.Errorf("%w: cannot decode the membership view sent by member %v: %w", ErrMalformed, from, err)
	}

	// The view's starting timestamp must equal the frame's, because only the latter was checked for
	// clock skew.
	if v.Floor != f.Timestamp {
		return nil, fmt.Errorf("%w: the membership view sent by member %v starts at timestamp %v, "+
			"which differs from the frame's timestamp %v", ErrMalformed, from, v.Floor, f.Timestamp)
	}
	return v, nil
}

// parseForwardTo decodes a forwarding request into its destination and the body to forward. It
// returns 0 if f is not a valid request. The body must be a forwarded frame, so requests cannot be
// nested.
func parseForwardTo(f *fabric.Frame) (to fabric.MemberID, body []byte) {
	const header = 1 + 8 // the flag and the destination
	if len(f.Body) <= header || f.Body[0] != flagForwardTo {
		return 0, nil
	}

	body = f.Body[header:]
	if body[0] != flagForwarded || f.Has&fabric.HasTimestamp == 0 {
		return 0, nil
	}
	return fabric.MemberID(binary.LittleEndian.Uint64(f.Body[1:])), body
}

// isForwarded reports whether f is a well-formed forwarded frame. A forwarder can check nothing
// more, because the other rules depend on the receiver's clock and state.
func isForwarded(from fabric.MemberID, f *fabric.Frame) bool {
	m, err := parseMessage(from, f)
	return err == nil && m.relayed
}

// parseMessage decodes a frame received from a peer. The message's body aliases the frame's.
func parseMessage(from fabric.MemberID, f *fabric.Frame) (message, error) {
	if !isMessage(f) {
		return message{}, undecodable(from, f)
	}
	m := message{
		seq:       f.Stream,
		timestamp: f.Timestamp,
		class:     f.Class,
		relayed:   f.Body[0]&flagForwarded != 0,
	}

	d := decode.NewReader(f.Body[1:])
	m.view.Origin = d.CanonicalUvarint()
	m.view.Number = d.CanonicalUvarint()
	m.view.Hash = d.Uint64()

	// The port has authenticated from. The origin that a forwarded frame names is only a claim.
	m.from.Member = from
	if m.relayed {
		m.from.Member = fabric.MemberID(d.Uint64())
	}
	m.from.Incarnation = d.Uint64()
	generation := d.CanonicalUvarint()
	if d.Failed() || generation > math.MaxUint32 {
		return message{}, undecodable(from, f)
	}
	m.from.Generation = uint32(generation)

	m.body = d.Rest()
	return m, nil
}

// isMessage reports whether f has the header and the first byte of a message.
func isMessage(f *fabric.Frame) bool {
	ordered := f.Class == fabric.ClassAgreed || f.Class == fabric.ClassSafe
	if !ordered || f.Has&fabric.HasTimestamp == 0 {
		return false
	}
	return len(f.Body) > 0 && f.Body[0]&^flagForwarded == 0
}

func undecodable(from fabric.MemberID, f *fabric.Frame) error {
	return fmt.Errorf("%w: cannot decode %d-byte frame of delivery class %v from member %v",
		ErrMalformed, len(f.Body), f.Class, from)
}

func isPacket(f *fabric.Frame) bool {
	return f.Class == fabric.ClassAgreed && len(f.Body) > 0 && (f.Body[0] == FlagPacket || f.Body[0] == FlagBeacon)
}
