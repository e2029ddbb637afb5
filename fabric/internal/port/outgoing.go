package port

import (
	"cmp"

	"github.com/raftdv/dv/fabric"
)

// Prefix returns the per-destination prefix of o for the destination with index i, or nil
// if o has none.
func Prefix(o *fabric.Outgoing, i int) []byte {
	if o.Prefix == nil {
		return nil
	}
	return o.Prefix[i]
}

// FillHeader copies the header fields that the caller of Send controls from o to h. It does not
// change the frame's sequence number, or any optional header section other than the timestamp.
func FillHeader(h *fabric.Header, o *fabric.Outgoing) {
	h.Kind = cmp.Or(o.Kind, fabric.KindData)
	h.Class = o.Class
	h.Lane = o.Lane
	h.Stream = o.Stream
	h.Timestamp = o.Timestamp

	h.Has &^= fabric.HasTimestamp
	if !o.Timestamp.IsZero() {
		h.Has |= fabric.HasTimestamp
	}
}
