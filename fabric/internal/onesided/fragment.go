package onesided

import (
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/aead"
)

const (
	framePreludeLen = 32 // size in bytes of the fixed part of a frame header
	// fragmentHeaderLen is the header size of every fragment except the first.
	fragmentHeaderLen = framePreludeLen + 16
)

// slotCapacity returns the number of content bytes that fit in a slot of the given size.
func slotCapacity(slot int) int {
	return slot - slotOverhead
}

// slotsForFrame returns a number of slots that is sufficient for any frame of maxFrame bytes, with
// any header and with encryption.
func slotsForFrame(maxFrame, slot int) int {
	// Use at least 1 as the divisor, because the slot size may not have been validated yet.
	later := max(slotCapacity(slot)-aead.Overhead-fragmentHeaderLen, 1)
	return 1 + (max(maxFrame, 1)+later-1)/later
}

// fragmentsFor returns the number of slots that a frame needs if each slot holds room bytes, and
// the number of body bytes in the first slot. h must not be marked as a fragment yet.
func fragmentsFor(room int, h *fabric.Header, prefix, body []byte) (n, first int) {
	if fabric.FrameSize(h, prefix, body) <= room {
		return 1, len(body)
	}

	// The first fragment has less room, because its header includes the prefix.
	h.Has |= fabric.HasFragment
	first = room - fabric.FrameSize(h, prefix, nil)
	h.Has &^= fabric.HasFragment

	later := room - fragmentHeaderLen
	return 1 + (len(body)-first+later-1)/later, first
}
