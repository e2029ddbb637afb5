package onesided

import (
	"encoding/binary"
	"hash/crc32"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/aead"
)

// The row of a peer lies in the segment, and only the peer writes it: a word with the length (low half) and the CRC32C (high
// half) of version and bytes, the bytes, then the version word. There is no lock: a reader that comes while the next row is written
// finds a wrong sum, and hears of that row when it is whole. If its writer dies before, there is none.
const (
	maxRowLen = 32 + fabric.MaxRowSections + aead.Overhead
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// rowSum begins with the version, so that no row passes for another one.
func rowSum(version uint64, row []byte) uint64 {
	return uint64(crc32.Update(uint32(version), castagnoli, row))
}

// rowWriter is the end of the row's owner.
type rowWriter struct {
	segment    []byte
	version    uint64
	size       int // of the row that is there
	cipher     *cipherState
	ciphertext []byte
}

// put replaces the row. Only the version is stored atomically: each such store waits for the reader's processor. The rest
// races with take on purpose, and the sum tells. (The race detector would see a call of copy all the same.)
//
//go:norace
func (w *rowWriter) put(row []byte) {
	w.version++
	if w.cipher != nil {
		w.ciphertext = w.cipher.encrypt(w.ciphertext[:0], row, nil, w.version)
		row = w.ciphertext
	}
	w.size = len(row)
	var last, head [8]byte
	binary.NativeEndian.PutUint64(head[:], uint64(len(row))|rowSum(w.version, row)<<32)
	*(*[8]byte)(w.segment[rowDataOffset:]) = head
	for at := 0; at < len(row); at += 8 {
		b := row[at:]
		if len(b) < 8 {
			b = append(last[:0], b...)[:8]
		}
		*(*[8]byte)(w.segment[rowDataOffset+8+at:]) = [8]byte(b)
	}
	word64(w.segment, rowVersionOffset).Store(w.version)
}

// written is the memory that the row takes, from rowWordAt on.
func (w *rowWriter) written() []byte {
	return w.segment[rowVersionOffset : rowDataOffset+8+(w.size+7)&^7]
}

// rowReader is the end of the segment's owner.
type rowReader struct {
	segment []byte
	arrived *Arrived // nil: the version word tells of a new row
	seen    uint64
	cipher  *cipherState
	buf     [maxRowLen + 8]byte
}

// latest changes with each row.
func (r *rowReader) latest() uint64 {
	if r.arrived != nil {
		return r.arrived.Rows.Load()
	}
	return word64(r.segment, rowVersionOffset).Load()
}

// hasNew reports whether there is a row that take has not looked at.
func (r *rowReader) hasNew() bool { return r.latest() != r.seen }

// take returns a copy of the row, valid until the next call; nil if there is no
// news, or the next one is being written.
func (r *rowReader) take() []byte {
	latest := r.latest()
	if latest == r.seen {
		return nil
	}
	r.seen = latest
	version, word := word64(r.segment, rowVersionOffset).Load(), word64(r.segment, rowDataOffset).Load()
	n := int(uint32(word))
	if n > maxRowLen {
		return nil
	}
	for at := 0; at < n; at += 8 {
		binary.NativeEndian.PutUint64(r.buf[at:], word64(r.segment, rowDataOffset+8+at).Load())
	}
	if rowSum(version, r.buf[:n]) != word>>32 {
		return nil
	}
	if r.cipher == nil {
		return r.buf[:n]
	}
	row, _ := r.cipher.decrypt(r.buf[:n], nil, version)
	return row
}
