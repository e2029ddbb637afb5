package shm

import (
	"sync/atomic"
	"unsafe"
)

// memory is a mapping that is shared with other processes. They may change it at any time, so words
// must be accessed atomically, and other bytes must be copied before they are interpreted.
type memory struct {
	b []byte
	// fd is -1 once the descriptor has been closed or handed off. The mapping keeps the memory
	// alive.
	fd int
}

// word32 returns the word at offset off, which must be a multiple of 4.
func word32(b []byte, off int) *atomic.Uint32 {
	return (*atomic.Uint32)(unsafe.Pointer(unsafe.SliceData(b[off : off+4])))
}
