package onesided

import (
	"fmt"
	"sync/atomic"
	"unsafe"

	"github.com/raftdv/dv/fabric"
)

// The offsets of the table in doc.go. The owner of a segment only reads it: what
// it has to say to the peer it writes to the peer's segment. A credit word counts
// the slots of a lane that its writer has taken in since the session began:
// those that the owner of the segment has written over there.
const (
	cacheLine        = 64 // of the processor's cache
	pageSize         = 4096
	rowVersionOffset = cacheLine * fabric.Lanes
	rowDataOffset    = rowVersionOffset + cacheLine
	ringsOffset      = pageSize

	// minSlot holds all sections that this port writes and a piece of the body.
	minSlot = 2048
	// maxSlot and maxSlots bound what a peer may ask to be mapped.
	maxSlot    = 64 << 10
	maxSlots   = 1 << 16
	maxSegment = 1 << 30
)

// geometry is the shape of a segment. Its owner chooses it and states it in the
// hello.
type geometry struct {
	slot  int // bytes
	slots [fabric.Lanes]int
	// maxFrame bounds the frames that the owner takes: patch plus body.
	maxFrame int
}

func (g *geometry) validate() error {
	if g.slot < minSlot || g.slot > maxSlot || g.slot%cacheLine != 0 {
		return fmt.Errorf("slots of %d bytes: between %d and %d, a multiple of %d", g.slot, minSlot, maxSlot, cacheLine)
	}
	if g.maxFrame < 1 || g.maxFrame > fabric.MaxBody {
		return fmt.Errorf("frames of %d bytes: between 1 and %d", g.maxFrame, fabric.MaxBody)
	}
	least, total := slotsForFrame(g.maxFrame, g.slot), int64(ringsOffset)
	for lane, n := range g.slots {
		if n < least || n > maxSlots {
			return fmt.Errorf("%d slots in the %v lane: between %d (one frame of %d bytes) and %d", n, fabric.Lane(lane), least, g.maxFrame, maxSlots)
		}
		total += int64(n) * int64(g.slot)
	}
	if total > maxSegment {
		return fmt.Errorf("segment of %d bytes: at most %d", total, maxSegment)
	}
	return nil
}

// ringOffset is where the ring of a lane begins.
func (g *geometry) ringOffset(lane int) int {
	at := ringsOffset
	for _, n := range g.slots[:lane] {
		at += n * g.slot
	}
	return at
}

func (g *geometry) size() int {
	return (g.ringOffset(fabric.Lanes) + pageSize - 1) &^ (pageSize - 1)
}

// ring is the memory of a lane's ring.
func (g *geometry) ring(segment []byte, lane int) []byte {
	at := g.ringOffset(lane)
	return segment[at : at+g.slots[lane]*g.slot]
}

// word64 is the word at an offset, which is a multiple of 8. Whoever else has the memory
// may change it at any time: words that say that something is there are loaded and stored atomically, bytes are
// copied before anything is concluded from them.
func word64(b []byte, off int) *atomic.Uint64 {
	return (*atomic.Uint64)(unsafe.Pointer(unsafe.SliceData(b[off : off+8])))
}
