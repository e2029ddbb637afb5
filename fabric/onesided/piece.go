package onesided

import (
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/aead"
)

const (
	prelude = 32 // of an encoded frame
	// laterHeader is the header of all pieces but the first.
	laterHeader = prelude + 16
)

// room is what a slot holds besides its own bookkeeping.
func room(slot int) int { return slot - slotOverhead }

// leastSlots hold the largest frame, whatever the header of its first piece, sealed or not.
func leastSlots(maxFrame, slot int) int {
	later := max(room(slot)-aead.Overhead-laterHeader, 1) // the slot's size may not be checked yet
	return 1 + (max(maxFrame, 1)+later-1)/later
}

// piecesFor is how many slots with that room a frame takes; first is the body in the first
// one. h is the header without the fragment section.
func piecesFor(room int, h *fabric.Header, patch, body []byte) (n, first int) {
	if fabric.FrameSize(h, patch, body) <= room {
		return 1, len(body)
	}
	h.Has |= fabric.HasFragment
	first = room - fabric.FrameSize(h, patch, nil)
	h.Has &^= fabric.HasFragment
	later := room - laterHeader
	return 1 + (len(body)-first+later-1)/later, first
}
