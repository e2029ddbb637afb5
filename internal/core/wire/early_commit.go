package wire

import (
	"encoding/binary"
	"fmt"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
)

// EarlyCommitSection is the row section that lets followers detect commits early and serve quorum
// reads (see docs/design/requests.md). A member publishes it while any member has
// waiting clients.
//
// Version 2 of sectionid.EarlyCommit has this layout:
//
//	offset  size  field                allowed changes
//	     0     4  flags                any; bit 0 is ClientWaiting
//	     4     4  n, len(PeerReads)    any
//	     8     8  Disk.Term            increases
//	    16     8  Disk.First           only when Disk.Term increases
//	    24     8  Disk.Index           increases within Disk.Term
//	    32     8  Disk.LastConfChange  any
//	    40     8  Committable          increases within Disk.Term
//	    48     8  ReadSeq              increases
//	    56   24n  PeerReads            any; each is Member, Incarnation, Seq
//	56+24n     8  Committed            any
//
// A zero Disk means that the member reports nothing about its log. Version 1 ends before Committed, and
// later versions may append fields after it.
type EarlyCommitSection struct {
	// ClientWaiting is true if a client waits for a read at this member, or for an entry that this member has
	// sent as the leader, or did so a moment ago.
	ClientWaiting bool
	Disk          DiskLog
	// Committable is the highest index that a follower may commit on its own, without waiting for
	// the leader's commit message, once it knows that a majority has stored the entry. It is
	// meaningful only if the member that publishes it is the leader of Disk.Term.
	Committable uint64
	// Committed is the lower of Disk.Index and the member's commit index if it is the leader, and otherwise zero.
	Committed uint64
	// ReadSeq is the number of this member's latest question for a quorum read, or zero.
	ReadSeq uint64
	// PeerReads lists the latest question of each peer that this member had seen when it built the row.
	PeerReads []ReadRequest
}

// DiskLog describes the log on a member's disk. It is reported only if that log is a prefix of the
// log of the leader of Term.
type DiskLog struct {
	Term  uint64 // of the last entry
	First uint64 // the first index of Term
	Index uint64 // of the last entry
	// LastConfChange is an index at or after the last configuration change in the log.
	LastConfChange uint64
}

// ReadRequest identifies a question for a quorum read.
type ReadRequest struct {
	Member      fabric.MemberID
	Incarnation uint64
	Seq         uint64
}

const (
	earlyVersion       = 2
	earlyFirstVersion  = 1
	earlyFixedLen      = 56
	readRequestLen     = 24
	committedLen       = 8
	earlyClientWaiting = 1
)

// AppendSection appends s, with a section header, to the sections of a row.
func (s *EarlyCommitSection) AppendSection(dst []byte) []byte {
	le := binary.LittleEndian
	flags := uint32(0)
	if s.ClientWaiting {
		flags = earlyClientWaiting
	}

	value := make([]byte, 0, earlyFixedLen+4*readRequestLen+committedLen)
	value = le.AppendUint32(value, flags)
	value = le.AppendUint32(value, uint32(len(s.PeerReads)))
	for _, v := range [...]uint64{s.Disk.Term, s.Disk.First, s.Disk.Index, s.Disk.LastConfChange} {
		value = le.AppendUint64(value, v)
	}
	value = le.AppendUint64(value, s.Committable)
	value = le.AppendUint64(value, s.ReadSeq)

	for _, q := range s.PeerReads {
		for _, v := range [...]uint64{uint64(q.Member), q.Incarnation, q.Seq} {
			value = le.AppendUint64(value, v)
		}
	}
	value = le.AppendUint64(value, s.Committed)
	return appendSection(dst, sectionid.EarlyCommit, earlyVersion, value)
}

// Parse decodes s from the sections of a row, and reports whether it is present and valid. If not,
// s is unchanged. Parse reuses the backing array of s.PeerReads.
func (s *EarlyCommitSection) Parse(sections []byte) (ok bool, err error) {
	section, ok := fabric.FindSection(sections, sectionid.EarlyCommit)
	if !ok {
		return false, nil
	}
	if err := checkFixedPart(&section, "peer's early commit state", earlyFirstVersion, earlyFixedLen); err != nil {
		return false, err
	}

	le := binary.LittleEndian
	b := section.Value
	flags := le.Uint32(b)
	questions := uint64(le.Uint32(b[4:]))
	end := earlyFixedLen + questions*readRequestLen
	length := end
	if section.Version > earlyFirstVersion {
		length += committedLen
	}
	if !wellFormed(&section, earlyVersion, length, flags&^earlyClientWaiting) {
		return false, fmt.Errorf(
			"peer's early commit state is malformed: version %d with %d bytes, flags %#x and %d read requests",
			section.Version, len(b), flags, questions)
	}

	disk := DiskLog{
		Term:           le.Uint64(b[8:]),
		First:          le.Uint64(b[16:]),
		Index:          le.Uint64(b[24:]),
		LastConfChange: le.Uint64(b[32:]),
	}
	committable := le.Uint64(b[40:])
	var committed uint64
	if length > end {
		committed = le.Uint64(b[end:])
	}
	lacksTerm := disk.Term == 0 && disk != DiskLog{}
	if lacksTerm || disk.First > disk.Index || max(committable, committed) > disk.Index {
		return false, fmt.Errorf(
			"peer's early commit state is inconsistent: its log is %+v, it allows commits up to index %d, "+
				"and has committed index %d", disk, committable, committed)
	}

	*s = EarlyCommitSection{
		ClientWaiting: flags&earlyClientWaiting != 0,
		Disk:          disk,
		Committable:   committable,
		Committed:     committed,
		ReadSeq:       le.Uint64(b[48:]),
		PeerReads:     s.PeerReads[:0],
	}
	for b = b[earlyFixedLen:end]; len(b) > 0; b = b[readRequestLen:] {
		s.PeerReads = append(s.PeerReads, ReadRequest{
			Member:      fabric.MemberID(le.Uint64(b)),
			Incarnation: le.Uint64(b[8:]),
			Seq:         le.Uint64(b[16:]),
		})
	}
	return true, nil
}
