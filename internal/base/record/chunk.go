package record

import (
	"hash/crc32"
	"math/bits"
)

const (
	blockSize = 32 << 10

	// A header has the checksum at offset 0, and the length and the type at these offsets. It is little-endian.
	lengthOffset = 4
	typeOffset   = 6
	headerSize   = 7
)

// These are the types of chunks.
const (
	fullChunk = 1 + iota
	firstChunk
	middleChunk
	lastChunk
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// checksum returns the checksum for a chunk with its header. The mask keeps data that contains checksums from
// weakening it.
func checksum(chunk []byte) uint32 {
	const mask = 0xa282ead8
	return bits.RotateLeft32(crc32.Checksum(chunk[typeOffset:], castagnoli), -15) + mask
}
