package snapshot

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"sync"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/wire"
)

const (
	// marker is the first byte of a snapshot frame's prefix.
	marker    = wire.MarkerSnapshot
	prefixLen = 32
	// groupLen is the size of the optional field that follows.
	groupLen = 8

	// Chunk is the size in bytes of a full data frame's body.
	Chunk = 64 << 10
)

// IsFrame reports whether f belongs to a snapshot transfer.
func IsFrame(f *fabric.Frame) bool { return len(f.Prefix) > 0 && f.Prefix[0] == marker }

// kind is the type of a frame. See the package documentation.
type kind uint8

const (
	kindOpen kind = 1 + iota
	kindData
	kindProgress
	kindRewind
	kindDone
	kindAbort
)

// noDatabase is the value of header.total, the database size, for a snapshot that is contained
// entirely in its message.
const noDatabase = ^uint64(0)

// unknownSize is the value of header.total until the sender has reached the end of a database whose
// size it did not know. It is larger than any offset.
const unknownSize = noDatabase - 1

type header struct {
	kind     kind
	transfer uint64
	offset   uint64
	total    uint64
	group    uint64
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func appendPrefix(dst []byte, h header, body []byte) []byte {
	le := binary.LittleEndian
	dst = append(dst, marker, byte(h.kind), 0, 0)
	dst = le.AppendUint32(dst, crc32.Checksum(body, castagnoli))
	dst = le.AppendUint64(dst, h.transfer)
	dst = le.AppendUint64(dst, h.offset)
	dst = le.AppendUint64(dst, h.total)
	if h.group != 0 {
		dst = le.AppendUint64(dst, h.group)
	}
	return dst
}

func parsePrefix(prefix, body []byte) (header, error) {
	le := binary.LittleEndian

	// Group 0 is encoded by omission only, so that each header has one encoding.
	var group uint64
	if len(prefix) == prefixLen+groupLen {
		group = le.Uint64(prefix[prefixLen:])
	}
	if group != 0 {
		prefix = prefix[:prefixLen]
	}

	if len(prefix) != prefixLen || prefix[0] != marker || le.Uint16(prefix[2:]) != 0 {
		return header{}, fmt.Errorf("snapshot frame with a prefix of %d bytes is malformed", len(prefix))
	}
	if sum := crc32.Checksum(body, castagnoli); sum != le.Uint32(prefix[4:]) {
		return header{}, fmt.Errorf(
			"snapshot frame of %d bytes has checksum %08x, want %08x: corrupted in memory or in transit",
			len(body), sum, le.Uint32(prefix[4:]))
	}

	h := header{
		kind:     kind(prefix[1]),
		transfer: le.Uint64(prefix[8:]),
		offset:   le.Uint64(prefix[16:]),
		total:    le.Uint64(prefix[24:]),
		group:    group,
	}
	if h.kind < kindOpen || h.kind > kindAbort {
		return header{}, fmt.Errorf("snapshot frame of unknown kind %d", h.kind)
	}
	return h, nil
}

// frame builds an outgoing frame without a destination.
func frame(h header, body []byte, lane fabric.Lane) fabric.Outgoing {
	return fabric.Outgoing{
		Prefix: [][]byte{appendPrefix(nil, h, body)},
		Body:   body,
		Lane:   lane,
		Class:  fabric.ClassFIFO,
	}
}

// A chunk is a pooled buffer that holds part of a database.
type chunk []byte

// chunks is the pool of free chunk buffers.
var chunks = sync.Pool{New: func() any { return new([Chunk]byte) }}

// newChunk returns a chunk of size bytes with undefined contents. size must not exceed Chunk.
func newChunk(size int) chunk { return chunks.Get().(*[Chunk]byte)[:size] }

// free returns c to the pool. The caller must not use c afterwards.
func (c chunk) free() { chunks.Put((*[Chunk]byte)(c[:Chunk])) }
