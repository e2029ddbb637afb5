package fabric

import (
	"bytes"
	"errors"
)

// The wire format of a frame: little-endian, a prelude of 32 bytes, then the
// sections whose bits are set, in the order of their bits, then the body.
//
//	offset  size  field
//	     0     2  magic "dV"
//	     2     1  major version: refused if not ours
//	     3     1  minor version: carried
//	     4     2  header length: prelude and sections, a multiple of 8
//	     6     1  kind
//	     7     1  class (high 4 bits), lane (low 4 bits)
//	     8     4  sections present
//	    12     4  body length
//	    16     8  link sequence: per hop, destination and lane
//	    24     8  stream sequence: per origin and class, the same everywhere
//
//	bit  section       bytes          content
//	  1  stamp            16          time, logical counter, 4 reserved (zero)
//	  5  fragment         16          index, count, total bytes
//	  6  patch         2+n, padded    length, the bytes of this destination alone
//	 10  CRC               8          CRC-32C of header (this field zero) and body, 4 reserved (zero)
//
// The patch is padded with zeros to a multiple of 8; an empty one is left out. Frames
// with other bits are refused: the length of what they stand for is unknown.
//
// There is exactly one encoding of a frame: padding and reserved bytes are zero, lengths
// are exact. ParseFrame takes nothing that AppendFrame does not write.
const (
	magic      = uint16('d') | uint16('V')<<8
	Major      = 1
	Minor      = 0
	preludeLen = 32

	// MaxPatch bounds the bytes that are a destination's own.
	MaxPatch = 1024
	// MaxHeader bounds prelude and sections.
	MaxHeader = 8192
	// MaxBody bounds the body on every port; ports may carry less.
	MaxBody = 512 << 20
)

// Kind says what a frame is for.
type Kind uint8

const (
	// KindData carries a caller's bytes.
	KindData Kind = 1 + iota
	// KindVoid stands for frames that were lost: Link is the first, the body
	// holds their number (8 bytes). A port may send it for frames that it gave
	// up. In an Outgoing it stands for exactly one frame (the body is VoidBody)
	// and takes a link sequence and credit as any other; its ticket is acked
	// when the receiver has it. Either way the receiving port calls Gap in its
	// place, never Deliver.
	KindVoid
	// KindRow carries a row in its body.
	KindRow
	// KindAck, KindKeepalive, KindCredit are a port's own.
	KindAck
	KindKeepalive
	KindCredit
	// KindTrailer is a caller's own, carried as KindData is.
	KindTrailer
)

// Sendable reports whether a caller may send frames of this kind.
func (k Kind) Sendable() bool { return k == KindData || k == KindVoid || k == KindTrailer }

var voidOne = [8]byte{1}

// VoidBody returns the body of an outgoing frame of KindVoid.
func VoidBody() []byte { return bytes.Clone(voidOne[:]) }

// Sections is the set of sections that a header has.
type Sections uint32

// The sections, in wire order.
const (
	HasTimestamp Sections = 1 << 1
	HasFragment  Sections = 1 << 5
	HasPatch     Sections = 1 << 6
	HasCRC       Sections = 1 << 10

	knownSections = HasTimestamp | HasFragment | HasPatch | HasCRC
)

// Timestamp is a hybrid logical clock reading; with the origin's id and the stream
// sequence it orders all frames of a cluster.
type Timestamp struct {
	Time    int64 // ns of the fabric's clock
	Logical uint32
}

// IsZero reports whether the frame is not stamped.
func (s Timestamp) IsZero() bool { return s == Timestamp{} }

// Before reports whether s is earlier than o; ids and sequences break ties.
func (s Timestamp) Before(o Timestamp) bool {
	return s.Time < o.Time || s.Time == o.Time && s.Logical < o.Logical
}

// Fragment places a body in a larger one.
type Fragment struct {
	Index, Count uint32
	Total        uint64
}

// Header is a frame's header. A field counts only if its bit is in Has.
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

// Errors of the decoder. ErrShort means that more bytes may make it whole.
var (
	ErrShort     = errors.New("frame is incomplete")
	ErrMalformed = errors.New("malformed frame")
	ErrVersion   = errors.New("frame of another version")
	ErrChecksum  = errors.New("frame checksum does not match")
)
