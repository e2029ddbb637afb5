package wire

import (
	"encoding/binary"
	"fmt"

	"github.com/raftdv/dv/fabric"
)

// EarlyCommitSection is what a member says so that others learn of commits early, and have their reads answered
// by a majority (internal/engine/early_commit.go). It is in the row while anybody waits for that.
//
// Section SectionEarlyCommit, version 1:
//
//	offset  size  field           moves
//	     0     4  flags           any: 1 waits
//	     4     4  questions       any: how many others' questions there are
//	     8     8  disk: term      rises
//	    16     8  disk: first     only when disk: term rises
//	    24     8  disk: index     rises, while disk: term stays
//	    32     8  disk: change    any
//	    40     8  committable     rises, while disk: term stays
//	    48     8  question        rises
//	    56   24n  others' questions: member, incarnation, question
//
// A disk of zeros says nothing. A later version appends fields after the questions.
type EarlyCommitSection struct {
	// ClientWaiting: a client of this member waits for raft, or did a moment ago.
	ClientWaiting bool
	Disk          DiskLog
	// Committable, if its owner leads the disk's term: others may count entries up to here as written, to learn early that they
	// are committed.
	Committable uint64
	// ReadSeq numbers the newest question of this member; 0: none.
	ReadSeq uint64
	// PeerReads are the newest questions of others that this member knew when it built the row.
	PeerReads []ReadRequest
}

// DiskLog describes the log that a member has on disk, if that is a prefix of the log of its term's leader.
type DiskLog struct {
	// Term and Index are of the last entry, First is the first index of that term.
	Term, First, Index uint64
	// LastConfChange is at or behind the last entry that changes the configuration.
	LastConfChange uint64
}

// ReadRequest is one of a member's process.
type ReadRequest struct {
	Member           fabric.MemberID
	Incarnation, Seq uint64
}

const (
	earlyVersion       = 1
	earlyFixedLen      = 56
	readRequestLen     = 24
	earlyClientWaiting = 1
)

// AppendSection appends the section, with its header, to a row's sections.
func (s *EarlyCommitSection) AppendSection(dst []byte) []byte {
	le := binary.LittleEndian
	flags := uint32(0)
	if s.ClientWaiting {
		flags = earlyClientWaiting
	}
	value := make([]byte, 0, earlyFixedLen+4*readRequestLen)
	value = le.AppendUint32(value, flags)
	value = le.AppendUint32(value, uint32(len(s.PeerReads)))
	for _, v := range [...]uint64{s.Disk.Term, s.Disk.First, s.Disk.Index, s.Disk.LastConfChange, s.Committable, s.ReadSeq} {
		value = le.AppendUint64(value, v)
	}
	for _, q := range s.PeerReads {
		for _, v := range [...]uint64{uint64(q.Member), q.Incarnation, q.Seq} {
			value = le.AppendUint64(value, v)
		}
	}
	return fabric.AppendSection(dst, fabric.Section{ID: fabric.SectionEarlyCommit, Version: earlyVersion, Value: value})
}

// Parse reads the section of a row, and reports whether it has one. It uses the memory of s.Asked again.
func (s *EarlyCommitSection) Parse(sections []byte) (ok bool, err error) {
	section, ok := fabric.FindSection(sections, fabric.SectionEarlyCommit)
	if !ok {
		return false, nil
	}
	b := section.Value
	if section.Version < earlyVersion || len(b) < earlyFixedLen {
		return false, fmt.Errorf("early section of version %d with %d bytes", section.Version, len(b))
	}
	le := binary.LittleEndian
	flags, questions := le.Uint32(b), uint64(le.Uint32(b[4:]))
	disk := DiskLog{le.Uint64(b[8:]), le.Uint64(b[16:]), le.Uint64(b[24:]), le.Uint64(b[32:])}
	end := earlyFixedLen + questions*readRequestLen
	if end > uint64(len(b)) || section.Version == earlyVersion && (end != uint64(len(b)) || flags&^earlyClientWaiting != 0) {
		return false, fmt.Errorf("early section of version %d with %d bytes, flags %#x and %d questions", section.Version, len(b), flags, questions)
	}
	committable := le.Uint64(b[40:])
	if disk.First > disk.Index || committable > disk.Index || disk.Term == 0 && disk != (DiskLog{}) {
		return false, fmt.Errorf("early section with disk %+v, committable up to %d", disk, committable)
	}
	s.ClientWaiting, s.Disk, s.Committable, s.ReadSeq, s.PeerReads = flags&earlyClientWaiting != 0, disk, committable, le.Uint64(b[48:]), s.PeerReads[:0]
	for b = b[earlyFixedLen:end]; len(b) > 0; b = b[readRequestLen:] {
		s.PeerReads = append(s.PeerReads, ReadRequest{fabric.MemberID(le.Uint64(b)), le.Uint64(b[8:]), le.Uint64(b[16:])})
	}
	return true, nil
}
