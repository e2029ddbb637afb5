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
// Version 2 of the row section sectionid.Confirmation has this layout:
//
//	offset  size  field     allowed changes
//	     0     8  flags     any; bit 0 is Request
//	     8     8  Term      increases
//	    16     8  Time      increases within a term; nanoseconds
//	    24     8  Duration  any; nanoseconds
//	    32     8  Window    any; nanoseconds
//	    40     8  Latest    any
//
// Version 1 ends before Window, and is written if the last two fields are zero. Later versions may append fields.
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
	// Window is how long the assurance lasts as a window, or 0 if it is none.
	Window time.Duration
	// Latest, if not 0, is the owner's latest term. It ends the windows that the owner was granted in earlier ones.
	Latest uint64
}

const (
	confirmationVersion  = 1
	confirmationValueLen = 32
	windowVersion        = 2
	windowValueLen       = 48
	confirmationRequest  = 1
)

// layout returns the lowest version that can represent c, and the length of its value.
func (c *Confirmation) layout() (version uint16, length int) {
	if c.Window == 0 && c.Latest == 0 {
		return confirmationVersion, confirmationValueLen
	}
	return windowVersion, windowValueLen
}

// Len returns the size of the encoded c in bytes, including its header.
func (c *Confirmation) Len() int {
	_, length := c.layout()
	return fabric.SectionHeaderLen + length
}

// AppendSection appends c, with a section header, to the sections of a row.
func (c *Confirmation) AppendSection(dst []byte) []byte {
	flags := uint64(0)
	if c.Request {
		flags = confirmationRequest
	}

	value := make([]byte, 0, windowValueLen)
	for _, v := range [...]uint64{flags, c.Term, uint64(c.Time), uint64(c.Duration), uint64(c.Window), c.Latest} {
		value = binary.LittleEndian.AppendUint64(value, v)
	}

	version, length := c.layout()
	return appendSection(dst, sectionid.Confirmation, version, value[:length])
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
	if section.Version >= windowVersion && len(b) >= windowValueLen {
		c.Window = time.Duration(le.Uint64(b[32:]))
		c.Latest = le.Uint64(b[40:])
	}

	if c.Term == 0 || c.Time < 0 || c.Duration <= 0 || c.Window < 0 {
		return false, fmt.Errorf("leadership confirmation has an invalid term, time or duration: %+v", *c)
	}
	return true, nil
}
