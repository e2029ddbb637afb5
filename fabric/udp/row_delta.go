package udp

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/bits"
	"slices"

	"github.com/raftdv/dv/fabric"
)

// Successive versions of a row differ in only a few bytes, so a row is sent as a delta against an
// earlier row that the peer has acknowledged (the delta base). The encoding starts with a uvarint
// that selects what follows:
//
//	0      the unmodified row
//	1      the row, compressed into groups
//	1 + d  the XOR of the row and the row sent d packets earlier, compressed into groups
//
// A group encodes 8 bytes as two 32-bit little-endian numbers, and the last group is padded with
// zeros. A group starts with a byte that holds the lengths of the two numbers (4 bits each, 0 to
// 4), followed by the numbers without their leading zero bytes. If the low 4 bits are 15, the byte
// instead stands for n+2 groups of zeros, where n is the high 4 bits. The decoder takes the exact
// length from the row's header.
const (
	rowPlain  = 0
	rowGroups = 1

	zeroGroups = 15

	rowHeaderLen = 32
	maxRow       = rowHeaderLen + fabric.MaxRowSections
	// packRowSpace is the buffer space that packRow needs in the worst case.
	packRowSpace = 1 + binary.MaxVarintLen64 + 9*((maxRow+7)/8) + 8
)

// rowsKept is the number of recent rows that both ends keep as delta bases. The number is large
// enough to hold the last acknowledged row and all rows sent since, because at least one row in
// rowAckEvery requests an acknowledgement.
const rowsKept = 32

// A keptRow is an encoded row, with the number of the packet that carried it.
type keptRow struct {
	packet uint64
	row    []byte
}

// sentRows holds the most recently sent rows.
type sentRows struct {
	kept  [rowsKept]keptRow
	count uint64 // total number of rows sent
	base  uint64 // position of the newest acknowledged row among all those sent, from 1; 0 if none
}

func (s *sentRows) add(packet uint64, row []byte) {
	k := &s.kept[s.count%rowsKept]
	k.packet = packet
	k.row = append(k.row[:0], row...)
	s.count++
}

// acked records that the packets lo to hi were acknowledged.
func (s *sentRows) acked(lo, hi uint64) {
	// Search from the newest row backwards, as far as the current base.
	for n := s.count; n > s.base && n+rowsKept > s.count; n-- {
		p := s.kept[(n-1)%rowsKept].packet
		if p < lo {
			return
		}
		if p <= hi {
			s.base = n
			return
		}
	}
}

// ackedBase returns the newest row that the peer has acknowledged, for use as the base of a delta,
// or nil if none of those kept is acknowledged. The peer is certain to have this row, because it
// also keeps the newest rowsKept rows.
func (s *sentRows) ackedBase() *keptRow {
	if s.base == 0 || s.base+rowsKept <= s.count {
		return nil
	}
	return &s.kept[(s.base-1)%rowsKept]
}

// receivedRows holds the peer's rows that arrived with the highest packet numbers.
type receivedRows struct {
	kept [rowsKept]keptRow
}

func (r *receivedRows) add(packet uint64, row []byte) {
	oldest := &r.kept[0]
	for i := range r.kept {
		k := &r.kept[i]
		if k.row == nil {
			oldest = k
			break
		}
		if k.packet < oldest.packet {
			oldest = k
		}
	}

	// A row that arrives late must not evict a newer one.
	if oldest.row == nil || oldest.packet < packet {
		oldest.packet = packet
		oldest.row = append(oldest.row[:0], row...)
	}
}

func (r *receivedRows) find(packet uint64) []byte {
	for i := range r.kept {
		if k := &r.kept[i]; k.packet == packet && k.row != nil {
			return k.row
		}
	}
	return nil
}

// errBaseEvicted means that a row arrived so late that the earlier row against which it is
// delta-encoded has been evicted by newer rows. The late row can be ignored safely. Any
// acknowledgement of its packet also covers a newer row, so the sender never encodes a delta
// against it.
var errBaseEvicted = errors.New(
	"cannot decode a late row: the earlier row that it is a delta against has been discarded")

// baseEvicted reports whether the delta base of a row is missing only because the row arrived late.
// packet is the number of the row's packet, and base is the packet number of its delta base. The
// result is true if newer rows have evicted the base and at least one of them was sent after
// packet.
func (r *receivedRows) baseEvicted(packet, base uint64) bool {
	newer := false
	for i := range r.kept {
		k := &r.kept[i]
		if k.row == nil || k.packet < base {
			return false
		}
		newer = newer || k.packet > packet
	}
	return newer
}

// packRow appends the wire encoding of row, for the given packet number, to dst. base is the delta
// base from an earlier packet, or nil. The encoding is at most one byte longer than row.
func packRow(dst, row []byte, packet uint64, base *keptRow) []byte {
	start := len(dst)
	dst = slices.Grow(dst, packRowSpace)
	var former []byte
	if base == nil {
		dst = append(dst, rowGroups)
	} else {
		dst = binary.AppendUvarint(dst, 1+packet-base.packet)
		former = base.row
	}

	at := len(dst)
	b := dst[:cap(dst)]
	for i := 0; i < len(row); i += 8 {
		group := word(row, i) ^ word(former, i)
		if group == 0 {
			// One byte stands for up to 17 unchanged groups.
			zeros := 1
			for i+8 < len(row) && zeros < 17 && word(row, i+8) == word(former, i+8) {
				i += 8
				zeros++
			}
			b[at] = 0
			if zeros > 1 {
				b[at] = byte(zeroGroups | (zeros-2)<<4)
			}
			at++
			continue
		}

		// Write all 8 bytes, for which packRowSpace leaves room, but keep only the significant
		// ones.
		low := uint64(uint32(group))
		high := group >> 32
		n := (bits.Len64(low) + 7) / 8
		m := (bits.Len64(high) + 7) / 8
		b[at] = byte(n | m<<4)
		binary.LittleEndian.PutUint64(b[at+1:], low|high<<(8*n))
		at += 1 + n + m
	}

	// Fall back to the plain form if compression has made the row longer.
	if at-start > 1+len(row) {
		return append(append(dst[:start], rowPlain), row...)
	}
	return dst[:at]
}

// word returns the 8-byte little-endian number at b[i:], treating bytes beyond the end of b as
// zero.
func word(b []byte, i int) (v uint64) {
	if i+8 <= len(b) {
		return binary.LittleEndian.Uint64(b[i:])
	}
	for k := 0; i+k < len(b); k++ {
		v |= uint64(b[i+k]) << (8 * k)
	}
	return v
}

// unpackRow decodes b, the compressed row from the given packet, reusing the memory of dst. The
// error is errBaseEvicted or wraps errMalformed.
func unpackRow(dst, b []byte, packet uint64, rows *receivedRows) ([]byte, error) {
	bad := func(format string, args ...any) ([]byte, error) {
		return nil, fmt.Errorf("%w: row "+format, append([]any{errMalformed}, args...)...)
	}

	form, k := binary.Uvarint(b)
	if k <= 0 {
		return bad("does not start with a valid encoding type")
	}
	b = b[k:]

	var former []byte
	switch {
	case form == rowPlain:
		return append(dst[:0], b...), nil
	case form > rowGroups:
		if form-1 > packet {
			return bad("is a delta against a packet with a negative number")
		}
		former = rows.find(packet - (form - 1))
		if former == nil {
			if rows.baseEvicted(packet, packet-(form-1)) {
				return nil, errBaseEvicted
			}
			return bad("is a delta against the row sent %d packets earlier, which was not received", form-1)
		}
	}

	dst = dst[:0]
	for len(b) > 0 {
		n := int(b[0] & 15)
		m := int(b[0] >> 4)
		if n == zeroGroups {
			for range m + 2 {
				dst = binary.LittleEndian.AppendUint64(dst, word(former, len(dst)))
			}
			b = b[1:]
		} else {
			if n > 4 || m > 4 || len(b) < 1+n+m {
				return bad("has truncated or invalid compressed data")
			}
			v := word(b, 1)
			low := v & (1<<(8*n) - 1)
			high := v >> (8 * n) & (1<<(8*m) - 1)
			dst = binary.LittleEndian.AppendUint64(dst, word(former, len(dst))^(low|high<<32))
			b = b[1+n+m:]
		}

		// Check in every step, because one byte of input can expand to 136.
		if len(dst) >= maxRow+8 {
			return bad("is longer than %d bytes", maxRow)
		}
	}

	// The last group was padded, so take the exact length from the row's header.
	if len(dst) < rowHeaderLen {
		return bad("of %d bytes is shorter than its header", len(dst))
	}
	whole := binary.LittleEndian.Uint64(dst[rowHeaderLen-8:])
	if got := uint64(len(dst) - rowHeaderLen); whole > got || whole+8 <= got {
		return bad("has %d bytes of sections, but its header declares %d", got, whole)
	}
	return dst[:rowHeaderLen+int(whole)], nil
}
