package wire

import (
	"encoding/binary"
	"fmt"

	"github.com/raftdv/dv/fabric"
)

// RollbackSection is how far a member has come, and what it knows of others' earlier processes: so one is found out whose disk has
// less than it had (internal/engine/rollback.go).
//
// Section SectionRollback, version 1. A spot takes 24 bytes: its three fields in their order.
//
//	offset  size  field           moves
//	     0     4  flags           any: 1 asks, 2 came back with less, this moment or a while ago
//	     4     4  answers         any: how many there are
//	     8    24  spot            term: rises; last entry: any
//	    32     8  epoch           rises
//	    40    24  start           only with a flag. Never moves
//	    64    24  had             only with flag 2
//	    88     8  bar             only with flag 2. 0: it is mended
//	       + 48n  answers: member, incarnation, past, bar
//
// A later version appends fields after the answers.
type RollbackSection struct {
	// Querying: the others are to say what they know of this member's earlier processes.
	Querying bool
	Position LogPosition
	// Epoch is that of the member's configuration.
	Epoch uint64
	// Start is the spot that the process began with, if it asks, or Back.
	Start LogPosition
	// RolledBack: the member had more than it came back with, namely Had. Bar is not 0 until it is mended.
	RolledBack bool
	Previous   LogPosition
	FenceTerm  uint64
	Answers    []RollbackAnswer
}

// LogPosition is how far a member has come: the greatest term in which its raft has spoken, pre-votes left out, and the last entry on
// its disk.
type LogPosition struct{ Term, LastTerm, LastIndex uint64 }

// RollbackAnswer is what a member knows of another one's earlier processes.
type RollbackAnswer struct {
	Member fabric.MemberID
	// Incarnation is that of the process that asks.
	Incarnation uint64
	// Previous is the greatest spot of those before it.
	Previous LogPosition
	// FenceTerm is not 0 if that process has less than they had. Then it is the greatest term that the answering member knows.
	FenceTerm uint64
}

// Before reports whether the last entry of s is below that of o, as raft compares logs.
func (s LogPosition) Before(o LogPosition) bool {
	return s.LastTerm < o.LastTerm || s.LastTerm == o.LastTerm && s.LastIndex < o.LastIndex
}

const (
	rollbackVersion  = 1
	rollbackFixedLen = 40
	rollbackMaxLen   = rollbackFixedLen + 56
	answerLen        = 48
	positionLen      = 24
	rollbackQuerying = 1
	rollbackDetected = 2
)

func (s LogPosition) append(dst []byte) []byte {
	le := binary.LittleEndian
	return le.AppendUint64(le.AppendUint64(le.AppendUint64(dst, s.Term), s.LastTerm), s.LastIndex)
}

func parsePosition(b []byte) LogPosition {
	le := binary.LittleEndian
	return LogPosition{le.Uint64(b), le.Uint64(b[8:]), le.Uint64(b[16:])}
}

// Len is what the section takes in a row, without answers.
func (s *RollbackSection) Len() int {
	switch {
	case s.RolledBack:
		return fabric.SectionHeaderLen + rollbackMaxLen
	case s.Querying:
		return fabric.SectionHeaderLen + rollbackFixedLen + positionLen
	}
	return fabric.SectionHeaderLen + rollbackFixedLen
}

// AppendSection appends the section, with its header, to a row's sections, and as many answers as there is room for in a row. It
// begins with another one each time that first is another number.
func (s *RollbackSection) AppendSection(dst []byte, first uint64) []byte {
	var room [rollbackMaxLen + 4*answerLen]byte
	le, flags := binary.LittleEndian, uint32(0)
	if s.Querying {
		flags |= rollbackQuerying
	}
	if s.RolledBack {
		flags |= rollbackDetected
	}
	answers := max(0, min(len(s.Answers), (fabric.MaxRowSections-len(dst)-s.Len())/answerLen))
	v := le.AppendUint32(room[:0], flags)
	v = s.Position.append(le.AppendUint32(v, uint32(answers)))
	v = le.AppendUint64(v, s.Epoch)
	if flags != 0 {
		v = s.Start.append(v)
	}
	if s.RolledBack {
		v = le.AppendUint64(s.Previous.append(v), s.FenceTerm)
	}
	for i := range answers {
		a := &s.Answers[(first+uint64(i))%uint64(len(s.Answers))]
		v = a.Previous.append(le.AppendUint64(le.AppendUint64(v, uint64(a.Member)), a.Incarnation))
		v = le.AppendUint64(v, a.FenceTerm)
	}
	return fabric.AppendSection(dst, fabric.Section{ID: fabric.SectionRollback, Version: rollbackVersion, Value: v})
}

// Parse reads the section of a row, and reports whether it has one. It uses the memory of s.Answers again.
func (s *RollbackSection) Parse(sections []byte) (ok bool, err error) {
	section, ok := fabric.FindSection(sections, fabric.SectionRollback)
	if !ok {
		return false, nil
	}
	b, le := section.Value, binary.LittleEndian
	if section.Version < rollbackVersion || len(b) < rollbackFixedLen {
		return false, fmt.Errorf("memory section of version %d with %d bytes", section.Version, len(b))
	}
	flags, answers := le.Uint32(b), uint64(le.Uint32(b[4:]))
	*s = RollbackSection{Querying: flags&rollbackQuerying != 0, RolledBack: flags&rollbackDetected != 0, Answers: s.Answers[:0]}
	begin := uint64(s.Len() - fabric.SectionHeaderLen)
	end := begin + answers*answerLen
	if end > uint64(len(b)) || section.Version == rollbackVersion && (end != uint64(len(b)) || flags&^(rollbackQuerying|rollbackDetected) != 0) {
		return false, fmt.Errorf("memory section of version %d with %d bytes, flags %#x and %d answers", section.Version, len(b), flags, answers)
	}
	s.Position, s.Epoch = parsePosition(b[8:]), le.Uint64(b[32:])
	if s.Querying || s.RolledBack {
		s.Start = parsePosition(b[40:])
	}
	if s.RolledBack {
		s.Previous, s.FenceTerm = parsePosition(b[64:]), le.Uint64(b[88:])
	}
	for b = b[begin:end]; len(b) > 0; b = b[answerLen:] {
		s.Answers = append(s.Answers, RollbackAnswer{fabric.MemberID(le.Uint64(b)), le.Uint64(b[8:]), parsePosition(b[16:]), le.Uint64(b[40:])})
	}
	return true, nil
}
