package audit

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/decode"
)

// errMalformed means that a message, key, statement or evidence file cannot be decoded.
var errMalformed = errors.New("malformed")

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

	// LogQuery and LogAnswer compare logs. In strict mode, the answer to a query for a single entry comes
	// with the Receipt for that entry.
	LogQuery  *LogQuery
	LogAnswer *LogAnswer
	Receipt   *Receipt

	// WantsLeaderKey asks for LeaderKey, which is the sender's key under its current certificate.
	WantsLeaderKey bool
	LeaderKey      *Key
}

const (
	partKey byte = iota + 1
	partStatement
	partEvidence
	partRequest
	partLogQuery
	partLogAnswer
	partReceipt
	partWantsLeaderKey
	partLeaderKey

	// maxResponse bounds the statements in a message and MaxMessage bounds the whole message, in
	// bytes.
	maxResponse = 16 << 10
	MaxMessage  = max(maxKey+maxResponse, MaxEvidence) + 1<<10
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

	if m.LogQuery != nil {
		b = appendBytes(append(b, partLogQuery), appendFixed(nil, m.LogQuery))
	}
	if m.LogAnswer != nil {
		b = appendBytes(append(b, partLogAnswer), appendFixed(nil, m.LogAnswer))
	}
	if m.Receipt != nil {
		b = appendBytes(append(b, partReceipt), m.Receipt.appendWithKey(nil))
	}

	if m.WantsLeaderKey {
		b = appendBytes(append(b, partWantsLeaderKey), nil)
	}
	if m.LeaderKey != nil {
		b = appendBytes(append(b, partLeaderKey), m.LeaderKey.encoded)
	}
	return b
}

// ParseMessage decodes a message. It verifies no signature.
func ParseMessage(b []byte) (m Message, err error) {
	r := decode.NewReader(b)
	for r.Len() > 0 && err == nil {
		var part byte
		r.Fixed(&part)
		switch content := readBytes(&r); part {
		case partKey:
			m.Key, err = ParseKey(content)
		case partStatement:
			var s *Statement
			s, err = parseStatement(content)
			m.Statements = append(m.Statements, s)
		case partEvidence:
			m.Evidence, err = decodeEvidence(content)
		case partRequest:
			// An honest request lists one key and at most maxStatements hashes. Ignore any more.
			m.Request = make([]uint64, min(len(content)/8, 1+maxStatements))
			_, err = binary.Decode(content, le, m.Request)
		case partLogQuery:
			m.LogQuery = new(LogQuery)
			_, err = binary.Decode(content, le, m.LogQuery)
		case partLogAnswer:
			m.LogAnswer = new(LogAnswer)
			_, err = binary.Decode(content, le, m.LogAnswer)
		case partReceipt:
			fields := decode.NewReader(content)
			m.Receipt, err = readReceipt(&fields)
		case partWantsLeaderKey:
			m.WantsLeaderKey = true
		case partLeaderKey:
			m.LeaderKey, err = ParseKey(content)
		}
	}

	if err == nil && !r.Done() {
		err = fmt.Errorf("%w: cannot decode audit message of %d bytes", errMalformed, len(b))
	}
	return m, err
}

// summary is the audit section of a row (sectionid.Audit).
//
//	offset  size  field
//	     0     1  h, the number of heads; the first is for the member's own key
//	     1     1  e, the number of exposed members
//	     2     6  zero
//	     8   24h  heads
//	     +    8e  IDs of the exposed members
type summary struct {
	heads   []head
	exposed []fabric.MemberID
}

// A head is a digest of the most recent statements under one key, up to the statement number last.
// Members compare heads to detect that they hold different statements.
type head struct {
	key    uint64
	last   uint64
	digest uint64
}

// maxHeads bounds the heads in a summary, and maxExposed the exposed members.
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

// reset empties the lists of s.
func (s *summary) reset() {
	s.heads = s.heads[:0]
	s.exposed = s.exposed[:0]
}

func (s *summary) bytes() []byte {
	b := make([]byte, 8, 8+24*len(s.heads)+8*len(s.exposed))
	b[0] = byte(len(s.heads))
	b[1] = byte(len(s.exposed))

	for _, h := range s.heads {
		b = le.AppendUint64(b, h.key)
		b = le.AppendUint64(b, h.last)
		b = le.AppendUint64(b, h.digest)
	}
	for _, id := range s.exposed {
		b = le.AppendUint64(b, uint64(id))
	}
	return b
}

// parse decodes b into s. It leaves s unchanged if b is not a valid summary, because the peer's
// row may have had no space for one.
func (s *summary) parse(b []byte) {
	if len(b) < 8 {
		return
	}
	heads := int(b[0])
	exposed := int(b[1])
	validCounts := heads > 0 && heads <= maxHeads && exposed <= maxExposed
	if !validCounts || len(b) < 8+24*heads+8*exposed {
		return
	}

	s.reset()
	rest := b[8:]
	for range heads {
		s.heads = append(s.heads, head{key: le.Uint64(rest), last: le.Uint64(rest[8:]), digest: le.Uint64(rest[16:])})
		rest = rest[24:]
	}
	for range exposed {
		s.exposed = append(s.exposed, fabric.MemberID(le.Uint64(rest)))
		rest = rest[8:]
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
	b = le.AppendUint32(b, uint32(len(content)))
	return append(b, content...)
}

// readBytes is the inverse of appendBytes. It returns a copy, so that a retained field does not keep
// the whole message alive.
func readBytes(r *decode.Reader) []byte {
	return bytes.Clone(r.Bytes(uint64(r.Uint32())))
}
