package wire

import (
	"encoding/binary"
	"fmt"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
)

// A Confirmation is a leader's request to have its leadership confirmed, or a voter's assurance in
// response to such a request. An assurance repeats the request, possibly with a shorter duration. The
// protocol is described in docs/design/requests.md#leases.
//
// Version 1 of the row section sectionid.Confirmation has this layout:
//
//	offset  size  field     allowed changes
//	     0     8  flags     any; bit 0 is Request
//	     8     8  Term      increases
//	    16     8  Time      increases within a term; nanoseconds
//	    24     8  Duration  any; nanoseconds
//
// Later versions may append fields.
type Confirmation struct {
	// Request is true if the leader is asking for confirmation, and false if a voter is answering.
	Request bool
	// Term is the leader's term. It also identifies the leader's process, and so its clock,
	// because a member that restarts does not lead the same term again.
	Term uint64
	// Time is when the leader made the request, on the leader's monotonic clock.
	Time time.Duration
	// Duration is how long the assurance lasts.
	Duration time.Duration
}

const (
	confirmationVersion  = 1
	confirmationValueLen = 32
	confirmationRequest  = 1

	// ConfirmationLen is the size of an encoded Confirmation in bytes, including its header.
	ConfirmationLen = fabric.SectionHeaderLen + confirmationValueLen
)

// AppendSection appends c, with a section header, to the sections of a row.
func (c *Confirmation) AppendSection(dst []byte) []byte {
	flags := uint64(0)
	if c.Request {
		flags = confirmationRequest
	}

	value := make([]byte, 0, confirmationValueLen)
	for _, v := range [...]uint64{flags, c.Term, uint64(c.Time), uint64(c.Duration)} {
		value = binary.LittleEndian.AppendUint64(value, v)
	}
	return appendSection(dst, sectionid.Confirmation, confirmationVersion, value)
}

// Parse decodes c from the sections of a row, and reports whether it is present and valid.
func (c *Confirmation) Parse(sections []byte) (ok bool, err error) {
	section, ok := fabric.FindSection(sections, sectionid.Confirmation)
	if !ok {
		return false, nil
	}
	if err := checkFixedPart(&section, "leadership confirmation", confirmationVersion, confirmationValueLen); err != nil {
		return false, err
	}

	le := binary.LittleEndian
	b := section.Value
	*c = Confirmation{
		Request:  le.Uint64(b)&confirmationRequest != 0,
		Term:     le.Uint64(b[8:]),
		Time:     time.Duration(le.Uint64(b[16:])),
		Duration: time.Duration(le.Uint64(b[24:])),
	}
	if c.Term == 0 || c.Time < 0 || c.Duration <= 0 {
		return false, fmt.Errorf("leadership confirmation has an invalid term, time or duration: %+v", *c)
	}
	return true, nil
}
