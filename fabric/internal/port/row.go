package port

import (
	"fmt"

	"github.com/raftdv/dv/fabric"
)

// OwnRow holds the local member's newest row. It is not safe for concurrent use.
type OwnRow struct {
	Encoded []byte     // nil until a row is published
	last    fabric.Row // the newest row, without its sections
}

// Replace validates row and stores its encoding. It returns the errors that [fabric.Port.Publish]
// documents.
func (r *OwnRow) Replace(self fabric.MemberID, row *fabric.Row) error {
	var last *fabric.Row
	if r.Encoded != nil {
		last = &r.last
	}
	if err := CheckRow(self, row, last); err != nil {
		return err
	}

	r.Encoded = fabric.AppendRow(r.Encoded[:0], row)
	r.last = *row
	r.last.Sections = nil
	return nil
}

// CheckRow returns an error if the member self may not publish row after last. last is nil if the
// member has not published a row yet.
func CheckRow(self fabric.MemberID, row, last *fabric.Row) error {
	switch {
	case row.Owner != self:
		return fmt.Errorf("%w: member %s owns this row, so member %s cannot publish it",
			fabric.ErrBadFrame, row.Owner, self)
	case len(row.Sections) > fabric.MaxRowSections:
		return fmt.Errorf("%w: row has %d bytes, but the limit is %d",
			fabric.ErrTooLarge, len(row.Sections), fabric.MaxRowSections)
	case last != nil && !row.Newer(last):
		return fmt.Errorf("%w: version %d.%d is not newer than %d.%d",
			fabric.ErrStaleRow, row.Incarnation, row.Version, last.Incarnation, last.Version)
	}

	// Peers would treat a malformed row as a protocol violation.
	if err := fabric.RangeSections(row.Sections, func(fabric.Section) bool { return true }); err != nil {
		return fmt.Errorf("%w: %w", fabric.ErrBadFrame, err)
	}
	return nil
}
