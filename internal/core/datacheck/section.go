package datacheck

import (
	"encoding/binary"
	"fmt"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
)

const (
	sectionVersion = 1
	valueLen       = 48 + 8*levels
	// SectionLen is the number of bytes that the section adds to a row.
	SectionLen = fabric.SectionHeaderLen + valueLen

	flagSuspect = 1 << 0
)

// Damage describes the records of a member that have failed their check.
type Damage struct {
	Records uint32
	// Revision is that of the record that was found first.
	Revision int64
}

// A section is what a member publishes in its row. docs/protocol/rows.md specifies the encoding.
type section struct {
	history History
	damage  Damage
	suspect bool

	// request is the ID of the last request at or before the committed index logged, or zero. It tells
	// logs apart even if their members never reach the same index.
	logged  uint64
	request uint64
	// otherLog is a peer that has committed another request, or zero. Only the member that is ahead can
	// find that out.
	otherLog fabric.MemberID
}

func (s *section) append(dst []byte) []byte {
	var flags uint32
	if s.suspect {
		flags |= flagSuspect
	}

	le := binary.LittleEndian
	value := make([]byte, 0, valueLen)
	value = le.AppendUint32(value, flags)
	value = le.AppendUint32(value, s.damage.Records)
	value = le.AppendUint64(value, uint64(s.damage.Revision))
	value = le.AppendUint64(value, s.logged)
	value = le.AppendUint64(value, s.request)
	value = le.AppendUint64(value, uint64(s.otherLog))
	value = le.AppendUint64(value, s.history.Index)
	for _, digest := range s.history.digests {
		value = le.AppendUint64(value, digest)
	}
	return fabric.AppendSection(dst, fabric.Section{ID: sectionid.DataCheck, Version: sectionVersion, Value: value})
}

// parseSection decodes the value of a section. It ignores trailing bytes and unknown flags.
func parseSection(value []byte) (section, error) {
	if len(value) < valueLen {
		return section{}, fmt.Errorf("%w: the data section has %d bytes, want %d",
			fabric.ErrMalformed, len(value), valueLen)
	}

	le := binary.LittleEndian
	s := section{
		suspect:  le.Uint32(value)&flagSuspect != 0,
		damage:   Damage{Records: le.Uint32(value[4:]), Revision: int64(le.Uint64(value[8:]))},
		logged:   le.Uint64(value[16:]),
		request:  le.Uint64(value[24:]),
		otherLog: fabric.MemberID(le.Uint64(value[32:])),
		history:  History{Index: le.Uint64(value[40:])},
	}
	for level := range levels {
		s.history.digests[level] = le.Uint64(value[48+8*level:])
	}
	return s, nil
}
