package onesided

import (
	"fmt"
	"sync/atomic"
	"unsafe"

	"github.com/raftdv/dv/fabric"
)

// These constants define the layout of a segment, the memory that a member shares with one peer
// (see doc.go). A member only reads its own segment, and writes everything to the peer's segment.
// That includes one flow-control counter per lane, which holds the number of slots consumed since
// the session began.
const (
	cacheLine        = 64 // bytes
	pageSize         = 4096
	rowVersionOffset = cacheLine * fabric.Lanes
	rowDataOffset    = rowVersionOffset + cacheLine
	ringsOffset      = pageSize

	// minSlot is large enough for the largest header that this port writes, plus part of the body.
	minSlot = 2048
	// maxSlot, maxSlots and maxSegment limit how much memory a peer can make this member map.
	maxSlot    = 64 << 10
	maxSlots   = 1 << 16
	maxSegment = 1 << 30
)

// geometry describes the dimensions of a shared memory segment. The segment's owner chooses them
// and sends them to the peer in the handshake.
type geometry struct {
	slot  int // slot size in bytes
	slots [fabric.Lanes]int
	// maxFrame is the largest frame payload that the segment's owner accepts, in bytes.
	maxFrame int
}

func validSlotSize(n int) bool {
	return n >= minSlot && n <= maxSlot && n%cacheLine == 0
}

func (g *geometry) validate() error {
	if !validSlotSize(g.slot) {
		return fmt.Errorf("slot size %d: must be between %d and %d, and a multiple of %d",
			g.slot, minSlot, maxSlot, cacheLine)
	}
	if g.maxFrame < 1 || g.maxFrame > fabric.MaxBody {
		return fmt.Errorf("frame size limit %d: must be between 1 and %d", g.maxFrame, fabric.MaxBody)
	}

	// A frame is written completely or not at all, so every ring must hold the largest frame.
	least := slotsForFrame(g.maxFrame, g.slot)
	total := int64(ringsOffset)
	for lane, n := range g.slots {
		if n < least || n > maxSlots {
			return fmt.Errorf("%d slots in the %v lane: must be between %d (for one frame of %d bytes) and %d",
				n, fabric.Lane(lane), least, g.maxFrame, maxSlots)
		}
		total += int64(n) * int64(g.slot)
	}
	if total > maxSegment {
		return fmt.Errorf("segment size %d: must be at most %d", total, maxSegment)
	}
	return nil
}

// ringOffset returns the offset of the ring buffer for one lane in the segment.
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

// ring returns the part of segment that holds the ring buffer for one lane.
func (g *geometry) ring(segment []byte, lane int) []byte {
	at := g.ringOffset(lane)
	return segment[at : at+g.slots[lane]*g.slot]
}

// word64 returns the word at offset off, which must be a multiple of 8. The peer may change the
// memory at any time, so words that signal new data must be accessed atomically, and other bytes
// must be copied before they are interpreted.
func word64(b []byte, off int) *atomic.Uint64 {
	return (*atomic.Uint64)(unsafe.Pointer(unsafe.SliceData(b[off : off+8])))
}
