package slowdisk

import "unsafe"

// This file declares the part of the kernel's FUSE protocol that the server needs; see fuse(4). FUSE libraries handle
// each request on a goroutine, which would cost the precision and the CPU time that the emulated cluster needs.

const (
	fuseMajor, fuseMinor = 7, 36

	opLookup      = 1
	opForget      = 2
	opGetattr     = 3
	opOpen        = 14
	opRead        = 15
	opWrite       = 16
	opRelease     = 18
	opInit        = 26
	opInterrupt   = 36
	opDestroy     = 38
	opBatchForget = 42

	initAsyncRead = 1 << 0
	initBigWrites = 1 << 5
	initAsyncDIO  = 1 << 15
	initMaxPages  = 1 << 22

	openDirectIO       = 1 << 0
	openParallelWrites = 1 << 6

	rootNode = 1
)

type (
	inHeader struct {
		_            uint32 // length of the request
		opcode       uint32
		unique, node uint64
		_            [16]byte
	}
	outHeader struct {
		length uint32
		errno  int32
		unique uint64
	}
	// transferIn is both struct fuse_read_in and struct fuse_write_in.
	transferIn struct {
		_, offset uint64
		size      uint32
		_         [20]byte
	}
	writeOut struct{ size, _ uint32 }
	initOut  struct {
		major, minor, _, flags             uint32
		maxBackground, congestionThreshold uint16
		maxWrite, _                        uint32
		maxPages                           uint16
		_                                  [34]byte
	}
	attributes struct {
		inode, size uint64
		_           [44]byte
		mode, links uint32
		_           [12]byte
		blockSize   uint32
		_           uint32
	}
	entryOut struct {
		node, _, entrySeconds, attributeSeconds, _ uint64
		attributes                                 attributes
	}
	attrOut struct {
		seconds, _ uint64
		attributes attributes
	}
	openOut struct {
		_        uint64
		flags, _ uint32
	}
)

// bytesOf returns the memory of a protocol structure.
func bytesOf[T any](v *T) []byte { return unsafe.Slice((*byte)(unsafe.Pointer(v)), unsafe.Sizeof(*v)) }

// take decodes a protocol structure from the start of b and returns the rest.
func take[T any](b []byte) (v T, rest []byte) {
	n := copy(bytesOf(&v), b)
	return v, b[n:]
}
