package ordered

import (
	"encoding/binary"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
)

// Packets, control messages, keyed records and the backlog share one encoding. Integers are
// uvarints, and lists and byte strings begin with their length.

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
