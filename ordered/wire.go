package ordered

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
)

// The body of an agreed or safe frame begins with the following, little-endian. Numbers without a
// size are uvarints.
//
//	flags (1): 1: forwarded by a member for another one
//	view: origin, number, hash (8)
//	sender: its id (8) if forwarded; incarnation (8), generation
//
// Other values of the first byte mark frames of their own kinds:
//
//	2: a view follows, as package barrier encodes it
//	4: a row of another member follows, as package fabric encodes it
//	8: the id (8) of a member follows, to which the rest is to be sent; that is the body of a forwarded frame
//
// Stream number and stamp of the frame are its original sender's. The port knows who sent a frame
// that was not forwarded.
const (
	flagForwarded = 1
	flagView      = 2
	flagRow       = 4
	flagForwardTo = 8
)

// ErrMalformed: the body was not written by this package.
var ErrMalformed = errors.New("ordered: malformed frame")

// message is an agreed or safe frame.
type message struct {
	from      barrier.Instance
	view      barrier.ViewID
	seq       uint64
	timestamp fabric.Timestamp
	class     fabric.Class
	body      []byte
	// relayed: another member forwarded it, and could have made it up. Its own sender may be the last step of that; see Core.RepairVia.
	relayed  bool
	waitsFor fabric.MemberID // see Event.WaitedFor
}

// appendMessage appends the frame body of m, as self sends it.
func appendMessage(dst []byte, m *message, self fabric.MemberID) []byte {
	le, flags := binary.LittleEndian, byte(0)
	if m.from.Member != self {
		flags = flagForwarded
	}
	dst = binary.AppendUvarint(binary.AppendUvarint(append(dst, flags), m.view.Origin), m.view.Number)
	dst = le.AppendUint64(dst, m.view.Hash)
	if flags != 0 {
		dst = le.AppendUint64(dst, uint64(m.from.Member))
	}
	dst = le.AppendUint64(dst, m.from.Incarnation)
	dst = binary.AppendUvarint(dst, uint64(m.from.Generation))
	return append(dst, m.body...)
}

// parseView reads the view in a frame that contains one; nil if the frame is of another kind.
func parseView(from fabric.MemberID, f *fabric.Frame) (*barrier.View, error) {
	if f.Class != fabric.ClassAgreed || len(f.Body) == 0 || f.Body[0] != flagView {
		return nil, nil
	}
	v, err := barrier.ParseView(f.Body[1:])
	if err != nil {
		return nil, fmt.Errorf("%w: a view from %v: %w", ErrMalformed, from, err)
	}
	if v.Floor != f.Timestamp { // the stamp was compared with the clock
		return nil, fmt.Errorf("%w: a view from %v whose floor is %v, stamped %v", ErrMalformed, from, v.Floor, f.Timestamp)
	}
	return v, nil
}

// parseForwardTo reads where a frame is to be forwarded to, and its body there; 0: nowhere. Only a
// forwarded frame can be forwarded so, not another request to forward.
func parseForwardTo(f *fabric.Frame) (to fabric.MemberID, body []byte) {
	if len(f.Body) <= 1+8 || f.Body[0] != flagForwardTo || f.Body[1+8] != flagForwarded || f.Has&fabric.HasTimestamp == 0 {
		return 0, nil
	}
	return fabric.MemberID(binary.LittleEndian.Uint64(f.Body[1:])), f.Body[1+8:]
}

// isForwarded reports whether f is a well-formed frame that a peer has forwarded. That is all
// that a forwarder can check: the other rules depend on the receiver's clock and state.
func isForwarded(from fabric.MemberID, f *fabric.Frame) bool {
	m, err := parseMessage(from, f)
	return err == nil && m.relayed
}

// parseMessage reads a frame that came from a peer. The message's body points into the frame's.
func parseMessage(from fabric.MemberID, f *fabric.Frame) (m message, err error) {
	b := f.Body
	bad := func() (message, error) {
		return message{}, fmt.Errorf("%w: %d bytes of class %v from %v", ErrMalformed, len(f.Body), f.Class, from)
	}
	uvarint := func() uint64 {
		v, n := binary.Uvarint(b)
		if n <= 0 || n > 1 && b[n-1] == 0 {
			b, err = nil, ErrMalformed
			return 0
		}
		b = b[n:]
		return v
	}
	u64 := func() uint64 {
		if len(b) < 8 {
			b, err = nil, ErrMalformed
			return 0
		}
		v := binary.LittleEndian.Uint64(b)
		b = b[8:]
		return v
	}
	if f.Class != fabric.ClassAgreed && f.Class != fabric.ClassSafe || len(b) == 0 || b[0]&^flagForwarded != 0 || f.Has&fabric.HasTimestamp == 0 {
		return bad()
	}
	forwarded := b[0]&flagForwarded != 0
	b = b[1:]
	m = message{seq: f.Stream, timestamp: f.Timestamp, class: f.Class, from: barrier.Instance{Member: from}}
	m.view.Origin, m.view.Number, m.view.Hash = uvarint(), uvarint(), u64()
	if forwarded {
		m.from.Member = fabric.MemberID(u64())
	}
	m.from.Incarnation = u64()
	generation := uvarint()
	m.from.Generation = uint32(generation)
	m.relayed = forwarded
	if m.body = b; err != nil || generation>>32 != 0 {
		return bad()
	}
	return m, nil
}
