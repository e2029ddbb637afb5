package wire

import (
	"encoding/binary"
	"errors"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/decode"
)

// A scattering is the body of an ordered frame. It holds raft messages for several members, which
// thus share one place in the order, as in 1Pipe (Li, Zuo, Bai and Zhang, SIGCOMM 2021). Fields
// without a size are uvarints:
//
//	the number of the sender's messages that have bypassed the order since its previous frame
//	for each message:
//	    the length of the frame prefix, and that prefix
//	    0, the length of the body (4 bytes, little-endian), and the body;
//	        or the distance back to a message for another member that has the same body

// maxScattered limits the number of messages in a scattering.
const maxScattered = 128

// IsOrdered reports whether messages of type t are delivered in the global order. The other types
// are cumulative, answer an ordered message, or change no member's term or log.
func IsOrdered(t raftpb.MessageType) bool {
	return t == raftpb.MsgApp || t == raftpb.MsgVote || t == raftpb.MsgTimeoutNow
}

// AppendScattering appends a scattering of the first n messages to dst. It takes messages until the
// encoding has reached limit bytes, and then those that share a body with an earlier one. n is 0
// only if there are no messages. IsOrdered must be true for all of them.
func AppendScattering(dst []byte, bypassed uint64, msgs []*raftpb.Message, limit int) (b []byte, n int) {
	start := len(dst)
	dst = binary.AppendUvarint(dst, bypassed)

	var room [prefixFixed]byte
	for ; n < min(len(msgs), maxScattered); n++ {
		m := msgs[n]
		distance := shareDistance(msgs[:n], m)
		if n > 0 && distance == 0 && len(dst)-start >= limit {
			break
		}

		prefix := AppendPrefix(room[:0], m)
		dst = binary.AppendUvarint(dst, uint64(len(prefix)))
		dst = append(dst, prefix...)
		dst = binary.AppendUvarint(dst, uint64(distance))
		if distance > 0 {
			continue
		}

		// The length is filled in once it is known.
		dst = binary.LittleEndian.AppendUint32(dst, 0)
		body := len(dst)
		dst = AppendBody(dst, m)
		binary.LittleEndian.PutUint32(dst[body-4:], uint32(len(dst)-body))
	}
	return dst, n
}

// shareDistance returns how far back from m the latest message with the same body is, or 0 if m needs
// a body of its own.
func shareDistance(earlier []*raftpb.Message, m *raftpb.Message) (distance int) {
	if len(m.Entries) == 0 {
		return 0
	}

	for i, other := range slices.Backward(earlier) {
		if !sameEntries(other, m) {
			continue
		}

		// A body in protobuf form contains its addressee, and no member is sent one body twice.
		if other.GetTo() == m.GetTo() || needsProto(other) || needsProto(m) {
			return 0
		}
		if distance == 0 {
			distance = len(earlier) - i
		}
	}
	return distance
}

// An OrderedMessage is a raft message of a scattering, of which only the header has been decoded.
type OrderedMessage struct {
	Header MessageHeader
	// Entries is the number of entries that the body declares.
	Entries int

	prefix []byte
	body   []byte
}

// Message decodes the whole message.
func (a *OrderedMessage) Message(d *Decoder) (*raftpb.Message, error) {
	return d.decodeBody(&a.Header, a.prefix, a.body)
}

// A Scattering is the decoded body of an ordered frame.
type Scattering struct {
	// Bypassed is the number of the sender's messages that have bypassed the order since its previous
	// frame.
	Bypassed uint64
	Messages []OrderedMessage
}

var errTruncated = errors.New("it is truncated")

// Parse decodes and validates the headers of a scattering that the member from has sent. It reuses
// s.Messages, which then alias b. After an error, which is a *RefusedError, s is empty.
func (s *Scattering) Parse(from fabric.MemberID, b []byte) error {
	*s = Scattering{Messages: s.Messages[:0]}
	if err := s.parse(from, b); err != nil {
		*s = Scattering{Messages: s.Messages[:0]}
		return Refused(from, RefusedOrder, "ordered frame of %d bytes: %w", len(b), err)
	}
	return nil
}

func (s *Scattering) parse(from fabric.MemberID, b []byte) error {
	r := decode.NewReader(b)
	s.Bypassed = r.Uvarint()
	if r.Failed() {
		return errTruncated
	}

	// A message that shares a body takes few bytes. Without this limit, a short frame could make one
	// member decode a large body many times.
	budget := r.Len()
	decoded := make(map[fabric.MemberID]int, 8)

	for r.Len() > 0 {
		if len(s.Messages) == maxScattered {
			return badMessage("it holds more than %d messages", maxScattered)
		}

		var m OrderedMessage
		if err := s.readMessage(&r, &m); err != nil {
			return err
		}
		if !IsOrdered(m.Header.Type) {
			return badMessage("%v is not an ordered message", m.Header.Type)
		}
		// Every member delivers the message, so any addressee is valid.
		if err := CheckHeader(&m.Header, from, m.Header.To); err != nil {
			return err
		}

		if len(m.body) > 0 {
			decoded[m.Header.To] += len(m.body)
			if decoded[m.Header.To] > budget {
				return badMessage("member %s is sent the same body repeatedly", m.Header.To)
			}
		}
		s.Messages = append(s.Messages, m)
	}
	return nil
}

// readMessage decodes the next message into m.
func (s *Scattering) readMessage(r *decode.Reader, m *OrderedMessage) error {
	m.prefix = r.Bytes(r.Uvarint())
	if r.Failed() {
		return errTruncated
	}
	if err := parsePrefix(m.prefix, &m.Header); err != nil {
		return err
	}

	switch distance := r.Uvarint(); {
	case distance > uint64(len(s.Messages)):
		return badMessage("a message refers to a body before the first one")
	case distance > 0:
		m.body = s.Messages[len(s.Messages)-int(distance)].body
	default:
		m.body = r.Bytes(uint64(r.Uint32()))
	}
	if r.Failed() {
		return errTruncated
	}

	m.Entries = declaredEntries(m.body, m.Header.isProto())
	return nil
}

// declaredEntries returns the entry count in a body, which it does not validate.
func declaredEntries(body []byte, asProto bool) int {
	le := binary.LittleEndian
	if asProto && len(body) >= bodyHeader {
		end := min(bodyHeader+uint64(le.Uint32(body)), uint64(len(body)))
		body = body[end:]
	}

	if len(body) < bodyHeader {
		return 0
	}
	return int(le.Uint32(body))
}
