package record

import (
	"encoding/binary"
	"io"
)

// A Writer writes records, beginning at the start of a file. After an error, all its methods return that error.
type Writer struct {
	w    io.Writer
	size int64
	err  error

	chunk     []byte // the one that is being filled, with its header; empty if there is none
	continued bool   // the record has earlier chunks
}

// NewWriter returns a Writer that passes each chunk to w in one call.
func NewWriter(w io.Writer) *Writer { return &Writer{w: w, chunk: make([]byte, 0, blockSize)} }

// Write appends p to the current record.
func (w *Writer) Write(p []byte) (n int, err error) {
	for n < len(p) && w.err == nil {
		w.beginChunk()
		room := w.left() - len(w.chunk)
		if room == 0 {
			w.endChunk(firstChunk, middleChunk)
			w.continued = true
			continue
		}

		part := p[n:min(n+room, len(p))]
		w.chunk = append(w.chunk, part...)
		n += len(part)
	}
	return n, w.err
}

// End ends the current record, which may be empty, and writes the rest of it.
func (w *Writer) End() error {
	w.beginChunk()
	w.endChunk(fullChunk, lastChunk)
	w.continued = false
	return w.err
}

// WriteRecord calls Write and End.
func (w *Writer) WriteRecord(p []byte) error {
	_, _ = w.Write(p) // End repeats the error.
	return w.End()
}

// Size returns the number of bytes that have been written.
func (w *Writer) Size() int64 { return w.size }

// left returns the number of bytes that remain to be written of the current block.
func (w *Writer) left() int { return blockSize - int(w.size%blockSize) }

// beginChunk makes room for a header, unless a chunk is being filled.
func (w *Writer) beginChunk() {
	if len(w.chunk) > 0 {
		return
	}

	w.chunk = append(w.chunk, make([]byte, headerSize)...)
	if left := w.left(); left < headerSize {
		w.write(w.chunk[:left])
	}
}

// endChunk writes the chunk, whose type depends on whether it is the first of its record.
func (w *Writer) endChunk(ifFirst, otherwise byte) {
	w.chunk[typeOffset] = ifFirst
	if w.continued {
		w.chunk[typeOffset] = otherwise
	}
	binary.LittleEndian.PutUint16(w.chunk[lengthOffset:], uint16(len(w.chunk)-headerSize))
	binary.LittleEndian.PutUint32(w.chunk, checksum(w.chunk))

	w.write(w.chunk)
	w.chunk = w.chunk[:0]
}

func (w *Writer) write(p []byte) {
	if w.err == nil {
		_, w.err = w.w.Write(p)
		w.size += int64(len(p))
	}
}
