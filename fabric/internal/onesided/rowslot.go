package onesided

import (
	"encoding/binary"
	"hash/crc32"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/aead"
)

// A peer's row is stored in the receiver's segment, and only that peer writes it. The writer first
// stores a header word, whose low half is the length and whose high half is the CRC-32C of the
// version and the bytes. It then stores the bytes, and finally the version word.
//
// There is no lock. A reader that overlaps with a write sees a checksum mismatch, and reads the row
// again when the version changes. If the writer crashes midway, no row is delivered.
const (
	maxRowLen = 32 + fabric.MaxRowSections + aead.Overhead
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// rowSum returns the checksum of a row. It is seeded with the version, so that the bytes of one
// version do not validate as another.
func rowSum(version uint64, row []byte) uint64 {
	return uint64(crc32.Update(uint32(version), castagnoli, row))
}

// rowWriter writes this member's row into a peer's segment.
type rowWriter struct {
	segment    []byte
	version    uint64 // number of rows written; never repeats, because it determines the nonce
	size       int    // length of the current row in bytes
	cipher     *cipherState
	ciphertext []byte
}

// put replaces the row. Only the version word is stored atomically, because each atomic store waits
// for the reader's CPU. The other stores deliberately race with rowReader.take, which detects a
// partially written row by its checksum. put avoids the built-in copy, which the race detector
// would instrument even in a go:norace function.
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

	// The version goes last, because a reader looks at the row only when the version changes.
	word64(w.segment, rowVersionOffset).Store(w.version)
}

// written returns the part of the segment that the row occupies, starting at rowVersionOffset.
func (w *rowWriter) written() []byte {
	return w.segment[rowVersionOffset : rowDataOffset+8+(w.size+7)&^7]
}

// rowReader reads a peer's row from the local segment.
type rowReader struct {
	segment []byte
	arrived *Arrived // nil for shared memory, where the version word signals a row
	seen    uint64   // the value of latest at the last attempt to read, even if that failed
	cipher  *cipherState
	buf     [maxRowLen + 8]byte
}

// latest returns a value that changes each time the peer publishes a row.
func (r *rowReader) latest() uint64 {
	if r.arrived != nil {
		return r.arrived.Rows.Load()
	}
	return word64(r.segment, rowVersionOffset).Load()
}

// hasNew reports whether the peer has written a row since the last call of take.
func (r *rowReader) hasNew() bool {
	return r.latest() != r.seen
}

// take returns a copy of the peer's new row, which is valid until the next call. It returns nil if
// there is no new row, or if the row is being overwritten.
func (r *rowReader) take() []byte {
	latest := r.latest()
	if latest == r.seen {
		return nil
	}

	// Record the attempt before knowing whether it succeeds. If row 6 is overwriting row 5, the
	// checksum fails, but latest changes again when 6 is complete, so the newest row is not missed.
	// Retrying until the checksum matches would spin forever if the writer crashed midway.
	r.seen = latest

	version := word64(r.segment, rowVersionOffset).Load()
	word := word64(r.segment, rowDataOffset).Load()
	n := int(uint32(word))
	if n > maxRowLen {
		return nil
	}

	// Verify the copy, because the peer may overwrite the original at any time.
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
