package udp

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/bits"
	"slices"

	"github.com/raftdv/dv/fabric"
)

// Rows are sent again and again, and little of them changes: what is sent is the
// difference to an earlier one that is known to have arrived. On the wire, the first
// number a uvarint:
//
//	0      the row as it is follows
//	1      its groups follow
//	1 + d  the groups of its difference (exclusive or) to the row that came d packets earlier follow
//
// A group is 8 bytes of the row, the last one filled up with zeros: a byte with the
// lengths (4 bits each, 0 to 4) of two little-endian numbers without their high
// zeros, and these. 15 as the low length: the high one, 0 to 15, and 2 are so many
// groups of zeros. The row says itself how long it is.
const (
	rowPlain  = 0
	rowGroups = 1

	zeroGroups = 15

	rowHeaderLen = 32
	maxRow       = rowHeaderLen + fabric.MaxRowSections
	// packRowSpace is the room that packRow takes to write in; the row is mostly shorter.
	packRowSpace = 1 + binary.MaxVarintLen64 + 9*((maxRow+7)/8) + 8
)

// rowsKept bounds the rows that both ends keep for each session: those on their way
// and the one before, as every 16th asks for an acknowledgement at least.
const rowsKept = 32

// keptRow is an encoded row, and the number of the packet that it came in.
type keptRow struct {
	packet uint64
	row    []byte
}

// sentRows are the last rows that were sent.
type sentRows struct {
	kept  [rowsKept]keptRow
	count uint64 // of all
	base  uint64 // the count at the newest that is known to have arrived; 0: none
}

func (s *sentRows) add(packet uint64, row []byte) {
	k := &s.kept[s.count%rowsKept]
	k.packet, k.row = packet, append(k.row[:0], row...)
	s.count++
}

// acked takes a range of acknowledged packets.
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

// ackedBase returns the newest row that the peer has for certain: it keeps as many as
// this end, and the newest.
func (s *sentRows) ackedBase() *keptRow {
	if s.base == 0 || s.base+rowsKept <= s.count {
		return nil
	}
	return &s.kept[(s.base-1)%rowsKept]
}

// receivedRows are those that came in the latest packets.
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

// errBaseEvicted: newer rows have come, and have pushed out the one that this one is the
// difference to. Nobody needs it: an acknowledgement of its packet names newer ones too,
// so that no row is ever sent as the difference to it.
var errBaseEvicted = errors.New("newer rows have overtaken this one")

// baseEvicted reports whether a row newer than that of packet came, and base was pushed out.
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

// packRow appends an encoded row as the packet of that number holds it: at most one
// byte longer than it is, given that base is nil or earlier.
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

// word is the number at b[i:], which may end earlier.
func word(b []byte, i int) (v uint64) {
	if i+8 <= len(b) {
		return binary.LittleEndian.Uint64(b[i:])
	}
	for k := 0; i+k < len(b); k++ {
		v |= uint64(b[i+k]) << (8 * k)
	}
	return v
}

// unpackRow decodes a row that came in the packet of that number into dst, which
// may be longer than it. The error is errMalformed or errOvertaken.
func unpackRow(dst, b []byte, packet uint64, rows *receivedRows) ([]byte, error) {
	bad := func(format string, args ...any) ([]byte, error) {
		return nil, fmt.Errorf("%w: a row "+format, append([]any{errMalformed}, args...)...)
	}
	form, k := binary.Uvarint(b)
	if k <= 0 {
		return bad("without a start")
	}
	b = b[k:]
	var former []byte
	switch {
	case form == rowPlain:
		return append(dst[:0], b...), nil
	case form > rowGroups:
		if form-1 > packet {
			return bad("as the difference to one before the first packet")
		}
		if former = rows.find(packet - (form - 1)); former == nil {
			if rows.baseEvicted(packet, packet-(form-1)) {
				return nil, errBaseEvicted
			}
			return bad("as the difference to one that did not come, %d packets earlier", form-1)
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
				return bad("that is cut short")
			}
			v := word(b, 1)
			low, high := v&(1<<(8*n)-1), v>>(8*n)&(1<<(8*m)-1)
			dst, b = binary.LittleEndian.AppendUint64(dst, word(former, len(dst))^(low|high<<32)), b[1+n+m:]
		}
		if len(dst) >= maxRow+8 {
			return bad("of more than %d bytes", maxRow)
		}
	}
	if len(dst) < rowHeaderLen {
		return bad("of %d bytes", len(dst))
	}
	whole := binary.LittleEndian.Uint64(dst[rowHeaderLen-8:])
	if got := uint64(len(dst) - rowHeaderLen); whole > got || whole+8 <= got {
		return bad("with sections of %d bytes, that says that they have %d", got, whole)
	}
	return dst[:rowHeaderLen+int(whole)], nil
}
