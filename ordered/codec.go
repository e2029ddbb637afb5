package ordered

import (
	"encoding/binary"
	"math"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
)

// Packets, control messages, keyed records, the backlog and the log share one encoding.
// Integers are uvarints, and lists and byte strings begin with their length.

func appendUints(dst []byte, values ...uint64) []byte {
	for _, v := range values {
		dst = binary.AppendUvarint(dst, v)
	}
	return dst
}

func appendBytes[T string | []byte](dst []byte, b T) []byte {
	dst = appendUints(dst, uint64(len(b)))
	return append(dst, b...)
}

// maxInstanceSize is the maximum number of bytes that appendInstance appends.
const maxInstanceSize = 2*binary.MaxVarintLen64 + binary.MaxVarintLen32

func appendInstance(dst []byte, m barrier.Instance) []byte {
	return appendUints(dst, uint64(m.Member), m.Incarnation, uint64(m.Generation))
}

func appendMembers(dst []byte, ids []fabric.MemberID) []byte {
	dst = appendUints(dst, uint64(len(ids)))
	for _, id := range ids {
		dst = appendUints(dst, uint64(id))
	}
	return dst
}

func appendPosition(dst []byte, p position) []byte { return appendUints(dst, p.view, p.index) }

func appendTimestamp(dst []byte, t fabric.Timestamp) []byte {
	return appendUints(dst, uint64(t.Time), uint64(t.Logical))
}

func appendVersion(dst []byte, v version) []byte {
	dst = appendPosition(dst, v.at)
	dst = appendTimestamp(dst, v.timestamp)
	return appendUints(dst, uint64(v.from))
}

func appendFile(dst []byte, f spoolFile) []byte {
	dst = appendBytes(dst, f.name)
	dst = appendUints(dst, uint64(f.offset), uint64(f.size))
	return appendBytes(dst, f.digest[:])
}

// Kinds of encoded events.
const (
	eventMessage = iota
	eventLarge
	eventView
)

// appendEvent appends an ordered message or a view. Of a view, it keeps only what is the same on all
// members.
func appendEvent(dst []byte, e *Event) []byte {
	if e.View != nil {
		dst = appendUints(dst, eventView)
		return appendBytes(dst, barrier.AppendView(nil, e.View.View))
	}

	if e.Large != nil {
		dst = appendUints(dst, eventLarge)
		dst = appendFile(dst, e.Large.file)
	} else {
		dst = appendUints(dst, eventMessage)
		dst = appendBytes(dst, e.Body)
	}

	dst = appendInstance(dst, e.From)
	dst = appendUints(dst, uint64(e.Class), e.Seq)
	dst = appendTimestamp(dst, e.Timestamp)
	return appendUints(dst, bit(e.Safe), bit(e.Relayed), uint64(e.WaitedFor))
}

func bit(b bool) uint64 {
	if b {
		return 1
	}
	return 0
}

// A decoder reads values from rest. After the first malformed value, failed is true and all methods
// return zero values.
type decoder struct {
	rest   []byte
	failed bool
}

func (d *decoder) fail() {
	d.rest = nil
	d.failed = true
}

func (d *decoder) uint() uint64 {
	v, n := binary.Uvarint(d.rest)
	if n <= 0 {
		d.fail()
		return 0
	}
	d.rest = d.rest[n:]
	return v
}

// canonicalUint is like uint, but rejects an encoding that is padded with zeros.
func (d *decoder) canonicalUint() uint64 {
	v, n := binary.Uvarint(d.rest)
	padded := n > 1 && d.rest[n-1] == 0
	if n <= 0 || padded {
		d.fail()
		return 0
	}

	d.rest = d.rest[n:]
	return v
}

// fixed64 reads a little-endian integer of eight bytes.
func (d *decoder) fixed64() uint64 {
	if len(d.rest) < 8 {
		d.fail()
		return 0
	}

	v := binary.LittleEndian.Uint64(d.rest)
	d.rest = d.rest[8:]
	return v
}

// length reads an integer that must not exceed limit.
func (d *decoder) length(limit int) int {
	n := d.uint()
	if n > uint64(limit) {
		d.fail()
		return 0
	}
	return int(n)
}

// bytes reads a byte string. The result aliases the input.
func (d *decoder) bytes() []byte {
	n := d.uint()
	if n > uint64(len(d.rest)) {
		d.fail()
		return nil
	}

	b := d.rest[:n:n] // Appending to the result must not overwrite the values that follow.
	d.rest = d.rest[n:]
	return b
}

func (d *decoder) member() fabric.MemberID { return fabric.MemberID(d.uint()) }

func (d *decoder) instance() barrier.Instance {
	return barrier.Instance{Member: d.member(), Incarnation: d.uint(), Generation: uint32(d.uint())}
}

func (d *decoder) position() position {
	return position{view: d.uint(), index: d.uint()}
}

func (d *decoder) members() (ids []fabric.MemberID) {
	for range d.length(barrier.MaxMembers) {
		ids = append(ids, d.member())
	}
	return ids
}

func (d *decoder) bool() bool { return d.length(1) == 1 }

func (d *decoder) size() int64 { return int64(d.uint() & math.MaxInt64) }

func (d *decoder) timestamp() fabric.Timestamp {
	return fabric.Timestamp{Time: int64(d.uint()), Logical: uint32(d.uint())}
}

func (d *decoder) version() version {
	return version{at: d.position(), timestamp: d.timestamp(), from: d.member()}
}

func (d *decoder) file() spoolFile {
	f := spoolFile{name: string(d.bytes()), offset: d.size(), size: d.size()}
	copy(f.digest[:], d.bytes())
	return f
}

func (d *decoder) event() (e Event) {
	switch d.length(eventView) {
	case eventView:
		v, err := barrier.ParseView(d.bytes())
		if err != nil {
			d.fail()
			return Event{}
		}
		return Event{View: &barrier.Installed{View: v}}
	case eventLarge:
		e.Large = &Large{file: d.file()}
	default:
		e.Body = d.bytes()
	}

	e.From = d.instance()
	e.Class = fabric.Class(d.uint())
	e.Seq = d.uint()
	e.Timestamp = d.timestamp()
	e.Safe = d.bool()
	e.Relayed = d.bool()
	e.WaitedFor = d.member()
	return e
}
