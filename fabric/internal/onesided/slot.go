package onesided

import (
	"encoding/binary"
	"fmt"
)

// A slot is a place in a receiver's memory that one sender writes to while
// nobody runs there to take it in. Its size is a multiple of 64, and so
// is its address. What is written ends where the slot ends, and is as short as
// its content allows; little-endian:
//
//	offset  size  field
//	     0     4  n, the length of the content; bit 31: the sender waits to hear that it was taken in
//	     4     4  reference: index (low 16 bits), generation (high 16 bits)
//	     8     n  content: a frame
//	   8+n     p  padding (zero), so that the whole is a multiple of 64
//	 8+n+p     4  reference  }  the valid word: aligned to 8,
//	12+n+p     4  n          }  the last 8 bytes of the slot
//
// The valid word becomes visible last, whole, and after everything else. A slot's
// first content has generation 1, each further one the next (after the last comes 1
// again). So a slot that was never written (all zero), or is being written, is told
// from one that holds what is waited for, whatever bytes the former contents had: only
// valid words are ever written to the place of the valid word. (A valid word right
// behind its content, found by the length, has no such place: stale content can look
// like one.)
const (
	// slotOverhead is what a slot holds besides content and padding.
	slotOverhead = 2 * validLen
	// validLen is the size of the valid word, and of what stands before the content.
	validLen = 8
	// ackRequested is the bit beside the length.
	ackRequested = 1 << 31
)

// slotRef names one content of one slot: its index in the ring, and its generation.
type slotRef uint32

func newSlotRef(index, generation uint16) slotRef { return slotRef(generation)<<16 | slotRef(index) }

func (r slotRef) index() uint16      { return uint16(r) }
func (r slotRef) generation() uint16 { return uint16(r >> 16) }

// next names the next content of the same slot.
func (r slotRef) next() slotRef { return newSlotRef(r.index(), max(1, r.generation()+1)) }

func (r slotRef) String() string { return fmt.Sprintf("slot %d.%d", r.index(), r.generation()) }

// slotLen is the number of bytes that are written for content of n bytes, and the size
// of the smallest slot that holds it.
func slotLen(n int) int { return (n + slotOverhead + cacheLine - 1) &^ (cacheLine - 1) }

// slotContent returns the content in b: a copy of what was written before the
// valid word, which has been checked. length is as in that word.
func slotContent(b []byte, ref slotRef, length uint32) ([]byte, error) {
	if first := binary.LittleEndian.Uint64(b); first != uint64(length)|uint64(ref)<<32 {
		return nil, fmt.Errorf("%w: %v starts with %#x, not with its length %#x and itself", ErrBadSlot, ref, first, length)
	}
	end := validLen + int(length&^ackRequested)
	for _, x := range b[end:] {
		if x != 0 {
			return nil, fmt.Errorf("%w: padding of %v is not zero", ErrBadSlot, ref)
		}
	}
	return b[validLen:end:end], nil
}
