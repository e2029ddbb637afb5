package decode

import "encoding/binary"

// A Reader consumes a byte slice. The first malformed value makes it fail and discard the rest, so
// that all later reads return zero values. A caller therefore needs to check for failure only once.
type Reader struct {
	rest   []byte
	failed bool
}

// NewReader returns a Reader of b. The slices that the Reader returns alias b.
func NewReader(b []byte) Reader { return Reader{rest: b} }

// Rest returns the unread bytes without consuming them.
func (r *Reader) Rest() []byte { return r.rest }

// Len returns the number of unread bytes.
func (r *Reader) Len() int { return len(r.rest) }

// Fail marks the input as malformed.
func (r *Reader) Fail() {
	r.rest = nil
	r.failed = true
}

// Failed reports whether the input was found to be malformed.
func (r *Reader) Failed() bool { return r.failed }

// Done reports whether all input has been read without a failure.
func (r *Reader) Done() bool { return !r.failed && len(r.rest) == 0 }

// Bytes reads n bytes. Appending to the result does not overwrite the input.
func (r *Reader) Bytes(n uint64) []byte {
	if n > uint64(len(r.rest)) {
		r.Fail()
		return nil
	}

	b := r.rest[:n:n]
	r.rest = r.rest[n:]
	return b
}

// Uint32 reads a little-endian integer of four bytes.
func (r *Reader) Uint32() uint32 {
	b := r.Bytes(4)
	if r.failed {
		return 0
	}
	return binary.LittleEndian.Uint32(b)
}

// Uint64 reads a little-endian integer of eight bytes.
func (r *Reader) Uint64() uint64 {
	b := r.Bytes(8)
	if r.failed {
		return 0
	}
	return binary.LittleEndian.Uint64(b)
}

// Fixed reads a little-endian value of fixed size into v, as [binary.Decode] does.
func (r *Reader) Fixed(v any) {
	n, err := binary.Decode(r.rest, binary.LittleEndian, v)
	if err != nil {
		r.Fail()
		return
	}
	r.rest = r.rest[n:]
}

// Uvarint reads a uvarint, which may be padded with zeros.
func (r *Reader) Uvarint() uint64 {
	v, n := binary.Uvarint(r.rest)
	if n <= 0 {
		r.Fail()
		return 0
	}

	r.rest = r.rest[n:]
	return v
}

// CanonicalUvarint is like Uvarint, but accepts only the shortest encoding of a value.
func (r *Reader) CanonicalUvarint() uint64 {
	v, n := binary.Uvarint(r.rest)
	padded := n > 1 && r.rest[n-1] == 0
	if n <= 0 || padded {
		r.Fail()
		return 0
	}

	r.rest = r.rest[n:]
	return v
}

// AtMost returns v, a value that the caller has read. If v exceeds limit, it fails and returns 0.
func (r *Reader) AtMost(v, limit uint64) uint64 {
	if v > limit {
		r.Fail()
		return 0
	}
	return v
}
