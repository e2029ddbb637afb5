package onesided

import (
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/aead"
)

const (
	framePreludeLen = 32 // of an encoded frame
	// fragmentHeaderLen is the header of all pieces but the first.
	fragmentHeaderLen = framePreludeLen + 16
)

// slotCapacity is what a slot holds besides its own bookkeeping.
func slotCapacity(slot int) int { return slot - slotOverhead }

// slotsForFrame hold the largest frame, whatever the header of its first piece, sealed or not.
func slotsForFrame(maxFrame, slot int) int {
	later := max(slotCapacity(slot)-aead.Overhead-fragmentHeaderLen, 1) // the slot's size may not be checked yet
	return 1 + (max(maxFrame, 1)+later-1)/later
}

// fragmentsFor is how many slots with that room a frame takes; first is the body in the first
// one. h is the header without the fragment section.
func fragmentsFor(room int, h *fabric.Header, patch, body []byte) (n, first int) {
	if fabric.FrameSize(h, patch, body) <= room {
		return 1, len(body)
	}
	h.Has |= fabric.HasFragment
	first = room - fabric.FrameSize(h, patch, nil)
	h.Has &^= fabric.HasFragment
	later := room - fragmentHeaderLen
	return 1 + (len(body)-first+later-1)/later, first
}
