package reach

import (
	"encoding/binary"
	"fmt"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
)

// linkEntry is the content of the row section sectionid.Links, from which members choose relays.
// Version 1 has the following little-endian fields, and a later version may append more:
//
//	offset  size  field
//	     0     4  heartbeat in microseconds
//	     4     1  n, the length of hears
//	     5   8*n  hears
//
// The section lists member IDs rather than positions in a configuration, so members can read it
// without agreeing on the configuration. Any field may change from one row to the next.
type linkEntry struct {
	// heartbeat is the longest time until the member's next row.
	heartbeat time.Duration
	// hears lists the members that the owner hears without a relay. It has at most 255 elements.
	hears []fabric.MemberID
}

const linksFixedLen = 5

// appendSection appends the encoding of l, with a section header, to dst.
func (l *linkEntry) appendSection(dst []byte) []byte {
	v := binary.LittleEndian.AppendUint32(nil, uint32(l.heartbeat/time.Microsecond))
	v = append(v, byte(len(l.hears)))
	for _, id := range l.hears {
		v = binary.LittleEndian.AppendUint64(v, uint64(id))
	}
	return fabric.AppendSection(dst, fabric.Section{ID: sectionid.Links, Version: 1, Value: v})
}

// parseLinks decodes the value of a section sectionid.Links.
func parseLinks(v []byte) (linkEntry, error) {
	if len(v) < linksFixedLen || len(v) < linksFixedLen+8*int(v[4]) {
		return linkEntry{}, fmt.Errorf("peer's list of direct links is truncated (%d bytes)", len(v))
	}

	l := linkEntry{heartbeat: time.Duration(binary.LittleEndian.Uint32(v)) * time.Microsecond}
	for i := range int(v[4]) {
		l.hears = append(l.hears, fabric.MemberID(binary.LittleEndian.Uint64(v[linksFixedLen+8*i:])))
	}
	return l, nil
}
