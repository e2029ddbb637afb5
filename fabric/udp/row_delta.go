package udp

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/bits"
	"slices"

	"github.com/raftdv/dv/fabric"
)

// Successive versions of a member's published state (rows) differ in only a few bytes, so a row is
// sent as a delta against an earlier row that the peer has acknowledged (the delta base). The
// encoding starts with a uvarint that selects what follows:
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

// rowsKept is the number of recent versions of a member's published state (rows) that both ends
// keep so that later rows can be encoded as deltas against them. The number is large enough to hold
// the last acknowledged row and all rows sent since, because at least one row in rowAckEvery
// requests an acknowledgement.
const rowsKept = 32

// A keptRow is one encoded version of a member's published state, with the number of the packet
// that carried it.
type keptRow struct {
	packet uint64
	row    []byte
}

// sentRows holds the most recently sent versions of the local member's published state.
type sentRows struct {
	kept  [rowsKept]keptRow
	count uint64 // total number of state updates sent
	base  uint64 // position of the newest acknowledged state update among all those sent, from 1; 0 if none
}

func (s *sentRows) add(packet uint64, row []byte) {
	k := &s.kept[s.count%rowsKept]
	k.packet, k.row = packet, append(k.row[:0], row...)
	s.count++
}

// acked records that the packets lo to hi were acknowledged.
func (s *sentRows) acked(lo, hi uint64) {
	for n := s.count; n > s.base && n+rowsKept > s.count; n-- {
		if p := s.kept[(n-1)%rowsKept].packet; p < lo {
			return
		} else if p <= hi {
			s.base = n
			return
		}
	}
}

// ackedBase returns the newest state update (row) that the peer has acknowledged, for use as the
// base of a delta, or nil if none of those kept is acknowledged. The peer is certain to have this
// row, because it also keeps the newest rowsKept rows.
func (s *sentRows) ackedBase() *keptRow {
	if s.base == 0 || s.base+rowsKept <= s.count {
		return nil
	}
	return &s.kept[(s.base-1)%rowsKept]
}

// receivedRows holds the peer's state updates that arrived with the highest packet numbers.
type receivedRows struct{ kept [rowsKept]keptRow }

func (r *receivedRows) add(packet uint64, row []byte) {
	oldest := &r.kept[0]
	for i := range r.kept {
		if k := &r.kept[i]; k.row == nil {
			oldest = k
			break
		} else if k.packet < oldest.packet {
			oldest = k
		}
	}
	if oldest.row == nil || oldest.packet < packet {
		oldest.packet, oldest.row = packet, append(oldest.row[:0], row...)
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

// errBaseEvicted means that a state update (row) arrived so late that the earlier row against which
// it is delta-encoded has been evicted by newer rows. The late row can be ignored safely. Any
// acknowledgement of its packet also covers a newer row, so the sender never encodes a delta
// against it.
var errBaseEvicted = errors.New("cannot decode a late state row: the earlier row that it is a delta against has been discarded")

// baseEvicted reports whether the delta base of a state update (row) is missing only because the
// row arrived late. packet is the number of the row's packet, and base is the packet number of its
// delta base. The result is true if newer rows have evicted the base and at least one of them was
// sent after packet.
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

// packRow appends the wire encoding of row, a member's published state, for the given packet
// number, to dst. base is the delta base from an earlier packet, or nil. The encoding is at most
// one byte longer than row.
func packRow(dst, row []byte, packet uint64, base *keptRow) []byte {
	start := len(dst)
	dst = slices.Grow(dst, packRowSpace)
	var former []byte
	if base == nil {
		dst = append(dst, rowGroups)
	} else {
		dst, former = binary.AppendUvarint(dst, 1+packet-base.packet), base.row
	}
	at := len(dst)
	b := dst[:cap(dst)]
	for i := 0; i < len(row); i += 8 {
		group := word(row, i) ^ word(former, i)
		if group == 0 {
			zeros := 1
			for i+8 < len(row) && zeros < 17 && word(row, i+8) == word(former, i+8) {
				i += 8
				zeros++
			}
			if b[at] = 0; zeros > 1 {
				b[at] = byte(zeroGroups | (zeros-2)<<4)
			}
			at++
			continue
		}
		low, high := uint64(uint32(group)), group>>32
		n, m := (bits.Len64(low)+7)/8, (bits.Len64(high)+7)/8
		b[at] = byte(n | m<<4)
		binary.LittleEndian.PutUint64(b[at+1:], low|high<<(8*n))
		at += 1 + n + m
	}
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

// unpackRow decodes b, the compressed state update from the given packet, reusing the memory of
// dst. The error is errBaseEvicted or wraps errMalformed.
func unpackRow(dst, b []byte, packet uint64, rows *receivedRows) ([]byte, error) {
	bad := func(format string, args ...any) ([]byte, error) {
		return nil, fmt.Errorf("%w: state row "+format, append([]any{errMalformed}, args...)...)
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
		if former = rows.find(packet - (form - 1)); former == nil {
			if rows.baseEvicted(packet, packet-(form-1)) {
				return nil, errBaseEvicted
			}
			return bad("is a delta against the row sent %d packets earlier, which was not received", form-1)
		}
	}
	dst = dst[:0]
	for len(b) > 0 {
		n, m := int(b[0]&15), int(b[0]>>4)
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
			low, high := v&(1<<(8*n)-1), v>>(8*n)&(1<<(8*m)-1)
			dst, b = binary.LittleEndian.AppendUint64(dst, word(former, len(dst))^(low|high<<32)), b[1+n+m:]
		}
		if len(dst) >= maxRow+8 {
			return bad("is longer than %d bytes", maxRow)
		}
	}
	if len(dst) < rowHeaderLen {
		return bad("of %d bytes is shorter than its header", len(dst))
	}
	whole := binary.LittleEndian.Uint64(dst[rowHeaderLen-8:])
	if got := uint64(len(dst) - rowHeaderLen); whole > got || whole+8 <= got {
		return bad("has %d bytes of sections, but its header declares %d", got, whole)
	}
	return dst[:rowHeaderLen+int(whole)], nil
}
