package wire

import (
	"encoding/binary"
	"fmt"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
)

// RollbackSection is the row section with which members detect that a disk was rolled back, for
// example by restoring a backup. It holds the member's own log position and what the member
// remembers about earlier incarnations of its peers. See docs/design/integrity.md.
//
// Version 2 of sectionid.Rollback has this layout. A section without a Configuration is sent as
// version 1. A LogPosition is encoded as its three fields in order.
//
//	offset  size  field            notes
//	     0     4  flags            bit 0 is Querying, bit 1 is RolledBack, bit 2 marks a Configuration
//	     4     4  n, len(Answers)
//	     8    24  Position         Term only increases
//	    32    24  Start            present if either flag is set; never changes
//	    56    24  Previous         present if RolledBack is set
//	    80     8  FenceTerm        present if RolledBack is set
//	  next   48n  Answers          each is Member, Incarnation, Previous, FenceTerm
//	  next 12+8m  Configuration    Applied, m (4 bytes), and m Voters
//
// Later versions may append further fields.
type RollbackSection struct {
	// Querying asks the peers to report the log position that this member had reached before it
	// restarted.
	Querying bool
	Position LogPosition
	// Start is the log position at which this process started. It is set only if Querying or
	// RolledBack is true.
	Start LogPosition
	// RolledBack is true if the member restarted behind Previous, a position that it had reached
	// earlier. It stays true for a while after the member has caught up. Until then, FenceTerm is the
	// highest term in which the member may have forgotten something, and afterwards zero.
	RolledBack bool
	Previous   LogPosition
	FenceTerm  uint64
	Answers    []RollbackAnswer
	// Configuration is set only while the member answers a peer that was rolled back.
	Configuration Configuration
}

// A Configuration lists the voters of both halves of a member's raft configuration.
type Configuration struct {
	// Applied is a log index up to which Voters includes all changes. Zero means that there is no configuration.
	Applied uint64
	Voters  []fabric.MemberID
}

func (c *Configuration) len() int { return configurationFixedLen + 8*len(c.Voters) }

func (c *Configuration) append(dst []byte) []byte {
	le := binary.LittleEndian
	dst = le.AppendUint64(dst, c.Applied)
	dst = le.AppendUint32(dst, uint32(len(c.Voters)))
	for _, id := range c.Voters {
		dst = le.AppendUint64(dst, uint64(id))
	}
	return dst
}

// parse decodes c from all of b, whose length has been checked.
func (c *Configuration) parse(b []byte) {
	c.Applied = binary.LittleEndian.Uint64(b)
	for b = b[configurationFixedLen:]; len(b) > 0; b = b[8:] {
		c.Voters = append(c.Voters, fabric.MemberID(binary.LittleEndian.Uint64(b)))
	}
}

// configurationLen returns the size that the configuration at the given offset of b claims to have.
func configurationLen(b []byte, offset uint64) uint64 {
	if uint64(len(b)) < offset+configurationFixedLen {
		return configurationFixedLen
	}
	return configurationFixedLen + 8*uint64(binary.LittleEndian.Uint32(b[offset+8:]))
}

// LogPosition describes a member's durable progress. Term is the highest term in which the member
// has sent a raft message, not counting pre-votes. LastTerm and LastIndex identify the last entry
// on its disk.
type LogPosition struct {
	Term      uint64
	LastTerm  uint64
	LastIndex uint64
}

// RollbackAnswer reports the log position that a member remembers a peer having reached before that
// peer restarted.
type RollbackAnswer struct {
	Member fabric.MemberID
	// Incarnation is the peer's incarnation that sent the query.
	Incarnation uint64
	// Previous is the highest log position that the peer reached before it restarted.
	Previous LogPosition
	// FenceTerm is zero unless the peer restarted with a log position behind Previous. In that case
	// it is the highest term known to the answering member.
	FenceTerm uint64
}

// Before reports whether the log at s is less up to date than the log at o, by raft's rule for
// comparing logs.
func (s LogPosition) Before(o LogPosition) bool {
	if s.LastTerm != o.LastTerm {
		return s.LastTerm < o.LastTerm
	}
	return s.LastIndex < o.LastIndex
}

const (
	rollbackVersion  = 1
	rollbackFixedLen = 32
	rollbackMaxLen   = rollbackFixedLen + 56
	answerLen        = 48
	positionLen      = 24
	rollbackQuerying = 1
	rollbackDetected = 2

	configurationVersion  = 2
	configurationFixedLen = 12
	rollbackConfiguration = 4
)

func (s LogPosition) append(dst []byte) []byte {
	le := binary.LittleEndian
	dst = le.AppendUint64(dst, s.Term)
	dst = le.AppendUint64(dst, s.LastTerm)
	return le.AppendUint64(dst, s.LastIndex)
}

func parsePosition(b []byte) LogPosition {
	le := binary.LittleEndian
	return LogPosition{Term: le.Uint64(b), LastTerm: le.Uint64(b[8:]), LastIndex: le.Uint64(b[16:])}
}

// Len returns the encoded size of s in bytes, including its header but not the answers.
func (s *RollbackSection) Len() int {
	switch {
	case s.RolledBack:
		return fabric.SectionHeaderLen + rollbackMaxLen
	case s.Querying:
		return fabric.SectionHeaderLen + rollbackFixedLen + positionLen
	}
	return fabric.SectionHeaderLen + rollbackFixedLen
}

// MinLen returns the size in bytes that s needs so that its answers, if any, can take turns.
func (s *RollbackSection) MinLen() int {
	return s.Len() + min(len(s.Answers), 1)*answerLen
}

// AppendSection appends the encoding of s, with a section header, to the sections of a row. It
// includes as many answers as keep the row within limit bytes, starting at index first modulo
// len(s.Answers). Callers vary first so that every answer is eventually sent. The configuration is
// omitted if it would leave no room for an answer.
func (s *RollbackSection) AppendSection(dst []byte, limit int, first uint64) []byte {
	var flags uint32
	if s.Querying {
		flags |= rollbackQuerying
	}
	if s.RolledBack {
		flags |= rollbackDetected
	}

	version := uint16(rollbackVersion)
	free := limit - len(dst) - s.Len()
	if c := &s.Configuration; c.Applied != 0 && c.len()+answerLen <= free {
		version = configurationVersion
		flags |= rollbackConfiguration
		free -= c.len()
	}
	answers := max(0, min(len(s.Answers), free/answerLen))

	// The usual section fits into this buffer, which stays on the stack.
	var room [rollbackMaxLen + 4*answerLen]byte
	le := binary.LittleEndian
	v := le.AppendUint32(room[:0], flags)
	v = le.AppendUint32(v, uint32(answers))
	v = s.Position.append(v)
	if s.Querying || s.RolledBack {
		v = s.Start.append(v)
	}
	if s.RolledBack {
		v = s.Previous.append(v)
		v = le.AppendUint64(v, s.FenceTerm)
	}

	for i := range answers {
		a := &s.Answers[(first+uint64(i))%uint64(len(s.Answers))]
		v = le.AppendUint64(v, uint64(a.Member))
		v = le.AppendUint64(v, a.Incarnation)
		v = a.Previous.append(v)
		v = le.AppendUint64(v, a.FenceTerm)
	}
	if flags&rollbackConfiguration != 0 {
		v = s.Configuration.append(v)
	}
	return appendSection(dst, sectionid.Rollback, version, v)
}

// Parse decodes s from the sections of a row, and reports whether it is present and valid. It
// reuses the backing arrays of s.
func (s *RollbackSection) Parse(sections []byte) (ok bool, err error) {
	section, ok := fabric.FindSection(sections, sectionid.Rollback)
	if !ok {
		return false, nil
	}
	if err := checkFixedPart(&section, "peer's disk rollback state", rollbackVersion, rollbackFixedLen); err != nil {
		return false, err
	}

	le := binary.LittleEndian
	b := section.Value
	flags := le.Uint32(b)
	answers := uint64(le.Uint32(b[4:]))
	*s = RollbackSection{
		Querying:      flags&rollbackQuerying != 0,
		RolledBack:    flags&rollbackDetected != 0,
		Answers:       s.Answers[:0],
		Configuration: Configuration{Voters: s.Configuration.Voters[:0]},
	}

	// The flags determine which fields precede the answers.
	begin := uint64(s.Len() - fabric.SectionHeaderLen)
	end := begin + answers*answerLen

	length := end
	unknownFlags := flags &^ (rollbackQuerying | rollbackDetected)
	if section.Version >= configurationVersion && flags&rollbackConfiguration != 0 {
		length += configurationLen(b, end)
		unknownFlags &^= rollbackConfiguration
	}
	if !wellFormed(&section, configurationVersion, length, unknownFlags) {
		return false, fmt.Errorf(
			"peer's disk rollback state is malformed: version %d with %d bytes, flags %#x and %d answers",
			section.Version, len(b), flags, answers)
	}

	s.Position = parsePosition(b[8:])
	if s.Querying || s.RolledBack {
		s.Start = parsePosition(b[32:])
	}
	if s.RolledBack {
		s.Previous = parsePosition(b[56:])
		s.FenceTerm = le.Uint64(b[80:])
	}

	if length > end {
		s.Configuration.parse(b[end:length])
	}

	for b = b[begin:end]; len(b) > 0; b = b[answerLen:] {
		s.Answers = append(s.Answers, RollbackAnswer{
			Member:      fabric.MemberID(le.Uint64(b)),
			Incarnation: le.Uint64(b[8:]),
			Previous:    parsePosition(b[16:]),
			FenceTerm:   le.Uint64(b[40:]),
		})
	}
	return true, nil
}
