package onesided

import (
	"encoding/binary"
	"fmt"
)

// A slot is a region of the receiver's memory that one sender writes without involving the
// receiver's CPU. Its size and address are multiples of 64. The written data is aligned to the end
// of the slot and is as short as its content allows. All integers are little-endian.
//
//	offset  size  field
//	     0     4  content length n; bit 31 requests a wakeup once the slot is consumed
//	     4     4  reference: index (low 16 bits) and generation (high 16 bits)
//	     8     n  content: one frame
//	   8+n     p  zero padding, to make the total a multiple of 64
//	 8+n+p     4  reference again
//	12+n+p     4  length again
//
// The last 8 bytes are the valid word, which becomes visible atomically and after everything else.
// The first write to a slot has generation 1, and each later write has the next generation,
// wrapping from 65,535 to 1.
//
// Only valid words are ever stored in the last 8 bytes. The reader can therefore distinguish new
// content from an unused or partially written slot, regardless of the previous content. A valid
// word placed directly after the content would not allow this, because stale content could imitate
// it.
const (
	// slotOverhead is the size of the slot header plus the trailing word that marks the slot as
	// valid.
	slotOverhead = 2 * validLen
	// validLen is the size of the trailing word that marks a slot as valid, and also of the slot
	// header.
	validLen = 8
	// ackRequested is the bit in the length field that requests a wakeup.
	ackRequested = 1 << 31
)

// slotRef identifies one write to a slot by the slot's index and the generation.
type slotRef uint32

func newSlotRef(index, generation uint16) slotRef {
	return slotRef(generation)<<16 | slotRef(index)
}

func (r slotRef) index() uint16      { return uint16(r) }
func (r slotRef) generation() uint16 { return uint16(r >> 16) }

// next returns the reference of the following write to the same slot.
func (r slotRef) next() slotRef {
	return newSlotRef(r.index(), max(1, r.generation()+1))
}

func (r slotRef) String() string { return fmt.Sprintf("slot %d.%d", r.index(), r.generation()) }

// slotLen returns the number of bytes written for n bytes of content, which is also the size of the
// smallest slot that can hold them.
func slotLen(n int) int {
	return (n + slotOverhead + cacheLine - 1) &^ (cacheLine - 1)
}

// slotContent validates the header and padding in b and returns the content. b is a copy of the
// slot without its last word, and ref and length were read from that word.
func slotContent(b []byte, ref slotRef, length uint32) ([]byte, error) {
	if first := binary.LittleEndian.Uint64(b); first != uint64(length)|uint64(ref)<<32 {
		return nil, fmt.Errorf("%w: %v has header %#x, which does not match the length %#x in its trailer",
			errBadSlot, ref, first, length)
	}

	end := validLen + int(length&^ackRequested)
	for _, x := range b[end:] {
		if x != 0 {
			return nil, fmt.Errorf("%w: padding of %v is not zero", errBadSlot, ref)
		}
	}
	return b[validLen:end:end], nil
}
