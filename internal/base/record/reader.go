package record

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
)

// ErrInvalid means that a record is incomplete, or has a chunk that is malformed or does not match its checksum.
var ErrInvalid = errors.New("invalid record")

// A Reader reads records, and returns only data that has matched its checksum. It does not continue after an error.
type Reader struct {
	r   io.Reader
	err error

	block  []byte // the current one, which is shorter than blockSize only at the end
	unread []byte // the part of block after the current chunk
	offset int64  // of the end of the current chunk
	data   []byte // the part of the current chunk that has not been returned
	more   bool   // the current record has further chunks
}

// NewReader returns a Reader for a file whose beginning r is at.
func NewReader(r io.Reader) *Reader { return &Reader{r: r, block: make([]byte, blockSize)} }

// Next advances to the next record, whose data [Reader.Read] then returns. It returns io.EOF at the end of the file.
func (r *Reader) Next() error {
	for r.more && r.err == nil {
		r.nextChunk()
	}
	if r.err == nil {
		r.nextChunk()
	}
	return r.err
}

// Read reads from the current record, and returns io.EOF at its end.
func (r *Reader) Read(p []byte) (int, error) {
	for len(r.data) == 0 && r.more && r.err == nil {
		r.nextChunk()
	}
	if r.err != nil {
		return 0, r.err
	}
	if len(r.data) == 0 {
		return 0, io.EOF
	}

	n := copy(p, r.data)
	r.data = r.data[n:]
	return n, nil
}

// ReadRecord returns the data of the next record in a new slice.
func (r *Reader) ReadRecord() ([]byte, error) {
	if err := r.Next(); err != nil {
		return nil, err
	}

	record := bytes.Clone(r.data)
	for r.more && r.err == nil {
		r.nextChunk()
		record = append(record, r.data...)
	}
	r.data = nil
	return record, r.err
}

// Offset returns where in the file the last valid chunk that has been read ends.
func (r *Reader) Offset() int64 { return r.offset }

// nextChunk reads a chunk, or sets r.err.
func (r *Reader) nextChunk() {
	r.data = nil
	var skipped int
	if len(r.unread) < headerSize {
		skipped = len(r.unread)
		if r.err = r.nextBlock(); r.err != nil {
			return
		}
	}

	size := headerSize + int(binary.LittleEndian.Uint16(r.unread[lengthOffset:]))
	if size > len(r.unread) || checksum(r.unread[:size]) != binary.LittleEndian.Uint32(r.unread) {
		r.err = ErrInvalid
		return
	}

	typ := r.unread[typeOffset]
	continues := typ == middleChunk || typ == lastChunk
	if typ < fullChunk || typ > lastChunk || continues != r.more {
		r.err = ErrInvalid
		return
	}

	r.data = r.unread[headerSize:size]
	r.unread = r.unread[size:]
	r.offset += int64(skipped + size)
	r.more = typ == firstChunk || typ == middleChunk
}

// nextBlock reads a block that has at least a header.
func (r *Reader) nextBlock() error {
	var n int
	if len(r.block) == blockSize {
		var err error
		if n, err = readBlock(r.r, r.block); err != nil {
			return err
		}
		r.block = r.block[:n]
	}

	switch {
	case n >= headerSize:
		r.unread = r.block
		return nil
	case n > 0 || len(r.unread) > 0 || r.more:
		return ErrInvalid
	}
	return io.EOF
}

// readBlock fills block, unless r ends earlier. Unlike io.ReadFull, it tells that from an io.ErrUnexpectedEOF of r.
func readBlock(r io.Reader, block []byte) (n int, err error) {
	for n < len(block) && err == nil {
		var read int
		read, err = r.Read(block[n:])
		n += read
	}
	if err == io.EOF {
		err = nil
	}
	return n, err
}
