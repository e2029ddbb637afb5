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
	// rereadLen is the length of the fields that follow only while a record is being reread.
	rereadLen = 16 + 8*MaxRereads
	// noticesLen is the length of the fields that follow those only while some member makes a notice.
	noticesLen = 8*maxReceipts + 12 + partLen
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
	// unfit, outvoted and overruled describe the member's Standing, and whether its divergence is overruled.
	unfit     bool
	outvoted  bool
	overruled bool
	// keepsRecreated is false for earlier versions, whose compactions lose a recreated key.
	keepsRecreated bool

	// request is the ID of the last request at or before the committed index logged, or zero. It tells
	// logs apart even if their members never reach the same index.
	logged  uint64
	request uint64
	// otherLog is a peer that has committed another request, or zero. Only the member that is ahead can
	// find that out.
	otherLog fabric.MemberID

	// question is the damaged record that the peers should reread, or zero.
	question Revision
	answers  Answers

	// receipts acknowledges the notices of peers. Unused elements are zero.
	receipts [maxReceipts]uint64
	notice   part
}

// flags lists the Boolean fields in the order of their bits.
func (s *section) flags() [5]*bool {
	return [...]*bool{&s.suspect, &s.unfit, &s.outvoted, &s.overruled, &s.keepsRecreated}
}

func (s *section) append(dst []byte) []byte {
	var flags uint32
	for bit, set := range s.flags() {
		if *set {
			flags |= 1 << bit
		}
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

	hasNotices := s.hasNotices()
	if hasNotices || s.question != (Revision{}) || s.answers != (Answers{}) {
		value = le.AppendUint64(value, uint64(s.question.Main))
		value = le.AppendUint64(value, uint64(s.question.Sub))
		for _, hash := range s.answers {
			value = le.AppendUint64(value, hash)
		}
	}
	if hasNotices {
		for _, receipt := range s.receipts {
			value = le.AppendUint64(value, receipt)
		}
		value = le.AppendUint64(value, s.notice.receipt)
		value = le.AppendUint16(value, s.notice.length)
		value = le.AppendUint16(value, s.notice.offset)
		value = append(value, s.notice.bytes[:]...)
	}
	return fabric.AppendSection(dst, fabric.Section{ID: sectionid.DataCheck, Version: sectionVersion, Value: value})
}

func (s *section) hasNotices() bool {
	return s.notice != part{} || s.receipts != [maxReceipts]uint64{}
}

// parseSection decodes the value of a section. It ignores trailing bytes and unknown flags.
func parseSection(value []byte) (section, error) {
	if len(value) < valueLen {
		return section{}, fmt.Errorf("%w: the data section has %d bytes, want %d",
			fabric.ErrMalformed, len(value), valueLen)
	}

	le := binary.LittleEndian
	s := section{
		damage:   Damage{Records: le.Uint32(value[4:]), Revision: int64(le.Uint64(value[8:]))},
		logged:   le.Uint64(value[16:]),
		request:  le.Uint64(value[24:]),
		otherLog: fabric.MemberID(le.Uint64(value[32:])),
		history:  History{Index: le.Uint64(value[40:])},
	}
	for bit, set := range s.flags() {
		*set = le.Uint32(value)&(1<<bit) != 0
	}
	for level := range levels {
		s.history.digests[level] = le.Uint64(value[48+8*level:])
	}

	if rest := value[valueLen:]; len(rest) >= rereadLen {
		s.question = Revision{Main: int64(le.Uint64(rest)), Sub: int64(le.Uint64(rest[8:]))}
		for i := range s.answers {
			s.answers[i] = le.Uint64(rest[16+8*i:])
		}
	}
	if len(value) >= valueLen+rereadLen+noticesLen {
		s.parseNotices(value[valueLen+rereadLen:])
	}
	return s, nil
}

// parseNotices decodes the receipts and the part of a notice.
func (s *section) parseNotices(b []byte) {
	le := binary.LittleEndian
	for i := range s.receipts {
		s.receipts[i] = le.Uint64(b[8*i:])
	}

	b = b[8*maxReceipts:]
	s.notice = part{receipt: le.Uint64(b), length: le.Uint16(b[8:]), offset: le.Uint16(b[10:])}
	copy(s.notice.bytes[:], b[12:])
}
