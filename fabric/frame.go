package fabric

import (
	"bytes"
	"errors"
)

// A frame consists of a 32-byte prelude, the optional sections in the order of their bits, and the
// body. All integers are little-endian.
//
//	offset  size  field
//	     0     2  magic "dV"
//	     2     1  major version (must match)
//	     3     1  minor version (any value is accepted)
//	     4     2  header length: prelude plus sections, a multiple of 8
//	     6     1  kind
//	     7     1  class (high 4 bits) and lane (low 4 bits)
//	     8     4  bit set of the sections that are present
//	    12     4  body length
//	    16     8  link sequence number, per hop, destination and lane
//	    24     8  stream sequence number, per origin and class
//
//	bit  section    bytes        content
//	  1  timestamp  16           time (8), logical counter (4), reserved (4)
//	  5  fragment   16           index (4), count (4), total body length (8)
//	  6  prefix     2+n, padded  length (2), per-destination prefix (n)
//	 10  CRC        8            CRC-32C of the frame with this field zero (4), reserved (4)
//
// The prefix section is padded to a multiple of 8 bytes and omitted if the prefix is empty. A frame
// with any other section bit is rejected, because the length of that section is unknown.
//
// The encoding is canonical: padding and reserved bytes are zero, and all lengths are exact.
// ParseFrame accepts only what AppendFrame can produce.
const (
	magic      = uint16('d') | uint16('V')<<8
	Major      = 1
	Minor      = 0
	preludeLen = 32

	// MaxPrefix is the maximum size of a per-destination prefix, in bytes.
	MaxPrefix = 1024
	// MaxHeader is the maximum size of a frame header, including its optional sections, in bytes.
	MaxHeader = 8192
	// MaxBody is the maximum size of a body, in bytes. A port may have a lower limit.
	MaxBody = 512 << 20
)

// Kind is the type of a frame.
type Kind uint8

const (
	// KindData carries application data.
	KindData Kind = 1 + iota
	// KindVoid is a placeholder for lost frames. Link is the sequence number of the first lost
	// frame, and the body is their count as 8 bytes. The receiving port reports it through Gap
	// instead of Deliver.
	//
	// A port may send KindVoid for frames that have expired. A caller may send it in place of
	// exactly one frame, with the body [VoidBody]. Such a frame consumes a sequence number and
	// credit, and is acked like any other.
	KindVoid
	// KindRow is a frame whose body is an encoded [Row].
	KindRow
	// KindAck, KindKeepalive and KindCredit are reserved for the ports' own use.
	KindAck
	KindKeepalive
	KindCredit
	// KindTrailer is a second kind of application frame. Ports treat it like KindData.
	KindTrailer
)

// Sendable reports whether a caller may send frames of this kind.
func (k Kind) Sendable() bool {
	return k == KindData || k == KindVoid || k == KindTrailer
}

var voidOne = [8]byte{1}

// VoidBody returns the body that an outgoing [KindVoid] frame must have.
func VoidBody() []byte { return bytes.Clone(voidOne[:]) }

// Sections is a bit set of the optional sections in a frame header.
type Sections uint32

// The optional header sections, in wire order.
const (
	HasTimestamp Sections = 1 << 1
	HasFragment  Sections = 1 << 5
	HasPrefix    Sections = 1 << 6
	HasCRC       Sections = 1 << 10

	knownSections = HasTimestamp | HasFragment | HasPrefix | HasCRC
)

// Timestamp is a reading of a hybrid logical clock. Together with the origin's ID and the stream
// sequence number, it defines a total order on the frames of a cluster.
type Timestamp struct {
	Time    int64 // nanoseconds on the fabric's clock
	Logical uint32
}

// IsZero reports whether s is the zero value, which means that a frame has no timestamp.
func (s Timestamp) IsZero() bool { return s == Timestamp{} }

// Before reports whether s is earlier than o. Callers break ties by member ID and sequence number.
func (s Timestamp) Before(o Timestamp) bool {
	if s.Time != o.Time {
		return s.Time < o.Time
	}
	return s.Logical < o.Logical
}

// Fragment describes one part of a frame that was split for transmission. Total is the length of
// the complete body in bytes.
type Fragment struct {
	Index uint32
	Count uint32
	Total uint64
}

// Header is the decoded header of a frame. Timestamp and Fragment are valid only if their bits are
// set in Has.
type Header struct {
	Kind    Kind
	Class   Class
	Lane    Lane
	Minor   uint8
	Has     Sections
	BodyLen uint32
	Link    uint64
	Stream  uint64

	Timestamp Timestamp
	Fragment  Fragment
}

// These errors are returned by the decoder. ErrShort means that the input is incomplete, so the
// caller may retry with more bytes.
var (
	ErrShort     = errors.New("frame is incomplete")
	ErrMalformed = errors.New("malformed frame")
	ErrVersion   = errors.New("unsupported frame version")
	ErrChecksum  = errors.New("frame checksum mismatch")
)
