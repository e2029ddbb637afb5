package wire

import (
	"encoding/binary"
	"time"

	"github.com/raftdv/dv/fabric"
)

// Links is the content of the row section fabric.SectionLinks, from which members choose relays.
// Version 1 has the following little-endian fields, and a later version may append more:
//
//	offset  size  field
//	     0     4  Heartbeat in microseconds
//	     4     1  n, the length of Hears
//	     5   8*n  Hears
//
// The section lists member IDs rather than positions in a configuration, so members can read it
// without agreeing on the configuration. Any field may change from one row to the next.
type Links struct {
	// Heartbeat is the longest time until the member publishes its state again.
	Heartbeat time.Duration
	// Hears lists the members that the owner hears without a relay. It has at most 255 elements.
	Hears []fabric.MemberID
}

const linksFixedLen = 5

// AppendSection appends the encoding of l, with a section header, to dst.
func (l *Links) AppendSection(dst []byte) []byte {
	v := binary.LittleEndian.AppendUint32(nil, uint32(l.Heartbeat/time.Microsecond))
	v = append(v, byte(len(l.Hears)))
	for _, id := range l.Hears {
		v = binary.LittleEndian.AppendUint64(v, uint64(id))
	}
	return fabric.AppendSection(dst, fabric.Section{ID: fabric.SectionLinks, Version: 1, Value: v})
}

// ParseLinks decodes the list of direct links that the member owner has published. The error is a
// *RefusedError.
func ParseLinks(owner fabric.MemberID, v []byte) (Links, error) {
	if len(v) < linksFixedLen || len(v) < linksFixedLen+8*int(v[4]) {
		return Links{}, Refused(owner, RefusedRow, "peer's list of direct links is truncated (%d bytes)", len(v))
	}
	l := Links{Heartbeat: time.Duration(binary.LittleEndian.Uint32(v)) * time.Microsecond}
	for i := range int(v[4]) {
		l.Hears = append(l.Hears, fabric.MemberID(binary.LittleEndian.Uint64(v[linksFixedLen+8*i:])))
	}
	return l, nil
}
