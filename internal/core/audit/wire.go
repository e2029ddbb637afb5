package audit

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/raftdv/dv/fabric"
)

// ErrMalformed means that a message, key, statement or evidence file cannot be decoded.
var ErrMalformed = errors.New("malformed")

var le = binary.LittleEndian

// A Message is the unit of exchange between auditors. All parts are optional. Each part is encoded
// as a type byte, a four-byte length and the content. Unknown types are skipped.
type Message struct {
	Key        *Key
	Statements []*Statement
	Evidence   *Evidence
	// Request asks for the statements under a key. The first element is the short hash of the key,
	// and the rest are the short hashes of statements that the sender already has. If there are no
	// such statements, the key itself is requested too.
	Request []uint64
}

const (
	partKey byte = iota + 1
	partStatement
	partEvidence
	partRequest

	// maxResponse bounds the statements in a message and MaxMessage bounds the whole message, in
	// bytes.
	maxResponse = 16 << 10
	MaxMessage  = maxKey + maxResponse + 1<<10
)

// short returns the first 8 bytes of h. A short hash only identifies a key or statement, and is
// never used for authentication.
func short(h Hash) uint64 { return le.Uint64(h[:]) }

// Bytes encodes the message.
func (m *Message) Bytes() (b []byte) {
	if m.Key != nil {
		b = appendBytes(append(b, partKey), m.Key.encoded)
	}
	for _, s := range m.Statements {
		b = appendBytes(append(b, partStatement), s.encoded)
	}
	if m.Evidence != nil {
		b = appendBytes(append(b, partEvidence), m.Evidence.Bytes())
	}
	if len(m.Request) > 0 {
		b = appendBytes(append(b, partRequest), appendFixed(nil, m.Request))
	}
	return b
}

// ParseMessage decodes a message. It verifies no signature.
func ParseMessage(b []byte) (m Message, err error) {
	r := reader{b: b}
	for len(r.b) > 0 && err == nil {
		var part byte
		r.fixed(&part)
		switch content := r.bytes(); part {
		case partKey:
			m.Key, err = parseKey(content)
		case partStatement:
			var s *Statement
			s, err = parseStatement(content)
			m.Statements = append(m.Statements, s)
		case partEvidence:
			m.Evidence, err = decodeEvidence(content)
		case partRequest:
			m.Request = make([]uint64, min(len(content)/8, 1+maxStatements))
			_, err = binary.Decode(content, le, m.Request)
		}
	}
	if err == nil && !r.done() {
		err = fmt.Errorf("%w: cannot decode audit message of %d bytes", ErrMalformed, len(b))
	}
	return m, err
}

// summary is the audit data (fabric.SectionAudit) in the state that a member publishes to its
// peers.
//
//	offset  size  field
//	     0     1  1 if the member supports quarantining exposed members
//	     1     1  h, the number of heads; the first is for the member's own key
//	     2     1  e, the number of exposed members
//	     3     5  zero
//	     8   24h  heads
//	     +    8e  IDs of the exposed members
type summary struct {
	quarantine bool
	heads      []head
	exposed    []fabric.MemberID
}

// A head is a digest of the most recent statements under one key, up to the statement number last.
// Members compare heads to detect that they hold different statements.
type head struct{ key, last, digest uint64 }

// maxHeads bounds the statement digests in a summary, and maxExposed bounds the members that it
// lists as proven to have misbehaved.
const (
	maxHeads   = 3
	maxExposed = 16
)

// key returns the short hash of the key that the member announces as its own, or 0 if no summary
// has been received.
func (s *summary) key() uint64 {
	if len(s.heads) == 0 {
		return 0
	}
	return s.heads[0].key
}

func (s *summary) bytes() []byte {
	b := make([]byte, 8, 8+24*len(s.heads)+8*len(s.exposed))
	if b[1], b[2] = byte(len(s.heads)), byte(len(s.exposed)); s.quarantine {
		b[0] = 1
	}
	for _, h := range s.heads {
		b = le.AppendUint64(le.AppendUint64(le.AppendUint64(b, h.key), h.last), h.digest)
	}
	for _, id := range s.exposed {
		b = le.AppendUint64(b, uint64(id))
	}
	return b
}

// parse decodes b into s. It leaves s unchanged if b is not a valid summary, because the peer's
// state update may have had no space for one.
func (s *summary) parse(b []byte) {
	if len(b) < 8 || b[1] == 0 || b[1] > maxHeads || b[2] > maxExposed || len(b) < 8+24*int(b[1])+8*int(b[2]) {
		return
	}
	*s = summary{b[0]&1 != 0, s.heads[:0], s.exposed[:0]}
	rest := b[8:]
	for range b[1] {
		s.heads, rest = append(s.heads, head{le.Uint64(rest), le.Uint64(rest[8:]), le.Uint64(rest[16:])}), rest[24:]
	}
	for range b[2] {
		s.exposed, rest = append(s.exposed, fabric.MemberID(le.Uint64(rest))), rest[8:]
	}
}

func appendFixed(b []byte, v any) []byte {
	b, err := binary.Append(b, le, v)
	if err != nil {
		panic(err) // all types here have a fixed size
	}
	return b
}

func appendBytes(b, content []byte) []byte {
	return append(le.AppendUint32(b, uint32(len(content))), content...)
}

// A reader decodes a byte slice. After an error it returns no more data, and done returns false.
type reader struct {
	b      []byte
	failed bool
}

func (r *reader) fail()      { r.b, r.failed = nil, true }
func (r *reader) done() bool { return !r.failed && len(r.b) == 0 }

func (r *reader) fixed(v any) {
	n, err := binary.Decode(r.b, le, v)
	if r.b = r.b[n:]; err != nil {
		r.fail()
	}
}

// bytes reads a length-prefixed field. It returns a copy, so that a retained field does not keep
// the whole message alive.
func (r *reader) bytes() (content []byte) {
	var n uint32
	if r.fixed(&n); uint64(n) > uint64(len(r.b)) {
		r.fail()
		return nil
	}
	content, r.b = bytes.Clone(r.b[:n]), r.b[n:]
	return content
}
