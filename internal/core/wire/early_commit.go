package wire

import (
	"encoding/binary"
	"fmt"

	"github.com/raftdv/dv/fabric"
)

// EarlyCommitSection is the row section that lets followers detect commits early and serve quorum
// reads (see docs/decisions/0009-early-commit.md). A member publishes it while any member has
// waiting clients.
//
// Version 1 of fabric.SectionEarlyCommit has this layout:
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
//
// A zero Disk means that the member reports nothing about its log. Later versions may append fields
// after PeerReads.
type EarlyCommitSection struct {
	// ClientWaiting is true if a client of this member is waiting for raft, or was a moment ago.
	ClientWaiting bool
	Disk          DiskLog
	// Committable is the highest index that a follower may commit on its own, without waiting for
	// the leader's commit message, once it knows that a majority has stored the entry. It is
	// meaningful only if the member that publishes it is the leader of Disk.Term.
	Committable uint64
	// ReadSeq is the sequence number of this member's latest request for a linearizable read that a
	// majority answers directly, or zero if there is none.
	ReadSeq uint64
	// PeerReads lists the latest read request of each peer that this member had seen when it built
	// this state update.
	PeerReads []ReadRequest
}

// DiskLog describes the log on a member's disk. It is reported only if that log is a prefix of the
// log of the leader of Term.
type DiskLog struct {
	// Term and Index identify the last entry. First is the first index of that term.
	Term, First, Index uint64
	// LastConfChange is an index at or after the last configuration change in the log.
	LastConfChange uint64
}

// ReadRequest identifies a request for a linearizable read that a majority answers directly.
// Incarnation identifies the process of Member that made it.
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

// AppendSection appends the encoded early commit state, with a section header, to dst.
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

// Parse decodes s from the sections of a peer's published state, and reports whether it is present
// and valid. It reuses the backing array of s.PeerReads.
func (s *EarlyCommitSection) Parse(sections []byte) (ok bool, err error) {
	section, ok := fabric.FindSection(sections, fabric.SectionEarlyCommit)
	if !ok {
		return false, nil
	}
	b := section.Value
	if section.Version < earlyVersion || len(b) < earlyFixedLen {
		return false, fmt.Errorf("peer's early commit state is truncated or has an unsupported version (version %d, %d bytes)", section.Version, len(b))
	}
	le := binary.LittleEndian
	flags, questions := le.Uint32(b), uint64(le.Uint32(b[4:]))
	disk := DiskLog{le.Uint64(b[8:]), le.Uint64(b[16:]), le.Uint64(b[24:]), le.Uint64(b[32:])}
	end := earlyFixedLen + questions*readRequestLen
	if end > uint64(len(b)) || section.Version == earlyVersion && (end != uint64(len(b)) || flags&^earlyClientWaiting != 0) {
		return false, fmt.Errorf("peer's early commit state is malformed: version %d with %d bytes, flags %#x and %d read requests", section.Version, len(b), flags, questions)
	}
	committable := le.Uint64(b[40:])
	if disk.First > disk.Index || committable > disk.Index || disk.Term == 0 && disk != (DiskLog{}) {
		return false, fmt.Errorf("peer's early commit state is inconsistent: its log is %+v, and it allows commits up to index %d", disk, committable)
	}
	s.ClientWaiting, s.Disk, s.Committable, s.ReadSeq, s.PeerReads = flags&earlyClientWaiting != 0, disk, committable, le.Uint64(b[48:]), s.PeerReads[:0]
	for b = b[earlyFixedLen:end]; len(b) > 0; b = b[readRequestLen:] {
		s.PeerReads = append(s.PeerReads, ReadRequest{fabric.MemberID(le.Uint64(b)), le.Uint64(b[8:]), le.Uint64(b[16:])})
	}
	return true, nil
}
