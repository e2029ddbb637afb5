package port

import (
	"cmp"

	"github.com/raftdv/dv/fabric"
)

// Patch returns the bytes that are those of destination i alone; nil: none.
func Patch(o *fabric.Outgoing, i int) []byte {
	if o.Patch == nil {
		return nil
	}
	return o.Patch[i]
}

// FillHeader copies what a caller says of a frame. Link sequence and other sections stay.
func FillHeader(h *fabric.Header, o *fabric.Outgoing) {
	h.Kind, h.Class, h.Lane, h.Stream, h.Timestamp = cmp.Or(o.Kind, fabric.KindData), o.Class, o.Lane, o.Stream, o.Timestamp
	h.Has &^= fabric.HasTimestamp
	if !o.Timestamp.IsZero() {
		h.Has |= fabric.HasTimestamp
	}
}
