package multiraft

import (
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/decode"
	"github.com/raftdv/dv/internal/core/election"
)

// A status is what a replica without a usable leader tells the others.
type status struct {
	term      uint64
	lastTerm  uint64
	lastIndex uint64
	// nominee is the replica to which the sender is pledged, or zero. nomination is the serial number
	// that the nominee gave its nomination, or zero if the pledge is a vote.
	nominee    fabric.MemberID
	nomination uint64
	flags      uint64
	// final is the last entry that the sender has applied. It is set only if flagVoter is not. If
	// the sender's log is empty, final.term is its group.forgottenTerm.
	final position
	// stranded is zero unless the sender is stranded (stranded.go). It then identifies this status.
	stranded uint64
}

// A position identifies a log entry.
type position struct {
	term  uint64
	index uint64
}

const (
	// flagVoter means that the sender is a voter in its own configuration, and so may campaign.
	flagVoter = 1 << iota
	// flagCandidate means that the sender is a candidate in its term, and may have won it since.
	flagCandidate
)

// append appends the fields as uvarints.
func (s *status) append(b []byte) []byte {
	b = appendUvarints(b, s.term, s.lastTerm, s.lastIndex, uint64(s.nominee), s.nomination, s.flags)
	return appendUvarints(b, s.final.term, s.final.index, s.stranded)
}

func parseStatus(b []byte) (status, bool) {
	r := decode.NewReader(b)
	s := status{
		term:       r.Uvarint(),
		lastTerm:   r.Uvarint(),
		lastIndex:  r.Uvarint(),
		nominee:    fabric.MemberID(r.Uvarint()),
		nomination: r.Uvarint(),
		flags:      r.Uvarint(),
		final:      position{term: r.Uvarint(), index: r.Uvarint()},
		stranded:   r.Uvarint(),
	}
	return s, !r.Failed()
}

// deniesLeading reports whether the sender certainly does not lead the given term.
func (s *status) deniesLeading(term uint64) bool {
	if s.term != term {
		return s.term > term
	}
	return s.flags&flagCandidate == 0
}

// standing returns the standing of a host with this status.
func (s *status) standing(id ID, host fabric.MemberID) election.Standing {
	// A Standing prefers the lower number.
	return election.Standing{LastTerm: s.lastTerm, LastIndex: s.lastIndex, Rank: ^rank(id, host)}
}

// rank returns the complement of the SplitMix64 finalizer of the group and the host, so each host has the
// highest rank in an equal share of its groups.
func rank(id ID, host fabric.MemberID) uint64 {
	x := uint64(id)*0x9e3779b97f4a7c15 ^ uint64(host)*0xd1b54a32d192ed03
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return ^(x ^ x>>31)
}

// sendStatus queues an encoded status for a peer.
func (c *Core) sendStatus(p *peer, id ID, payload []byte) {
	c.sendRecord(p, kindStatus, id, payload)
}
