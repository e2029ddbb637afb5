package simulate

import (
	"encoding/binary"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
)

// This file checks that a member supports at most one candidate in each attempt to elect a leader,
// even across restarts (invariant E4). A restarted member supports nobody until the attempts from
// before its restart are over.

// These are byte offsets within the election section of a row (see
// internal/core/election/section.go). They locate the candidate that the member supports, the term, and
// the number of the attempt to elect a leader.
const (
	endorsedTerm    = 24
	endorsedAttempt = 32
	endorsedNominee = 40
)

// endorsementCheck inspects the members' rows, to check that each supports at most one
// candidate per election attempt (invariant E4).
type endorsementCheck struct {
	window time.Duration // how long election attempts from before a restart may remain active
	seen   map[attempt]endorsement
}

type attempt struct {
	member *member
	term   uint64
	number uint32
}

// An endorsement is the candidate that a member supports in one election attempt, with the local
// time at which the member first published it.
type endorsement struct {
	nominee fabric.MemberID
	inc     uint64
	at      time.Duration
}

func (k *endorsementCheck) published(n *node, row *fabric.Row) {
	s, ok := fabric.FindSection(row.Sections, sectionid.Election)
	if !ok || len(s.Value) < endorsedNominee+8 {
		return
	}

	le := binary.LittleEndian
	is := endorsement{nominee: fabric.MemberID(le.Uint64(s.Value[endorsedNominee:])), inc: n.inc, at: n.m.clock()}
	if is.nominee == 0 {
		return
	}

	at := attempt{member: n.m, term: le.Uint64(s.Value[endorsedTerm:]), number: le.Uint32(s.Value[endorsedAttempt:])}
	was, said := k.seen[at]
	stillBinding := said && (was.inc == is.inc || is.at < was.at+k.window)
	if stillBinding && was.nominee != is.nominee {
		n.c.fail("E4",
			"member %s supports candidate %s in election attempt %d of term %d, %v after supporting candidate %s",
			n.m.id, is.nominee, at.number, at.term, is.at-was.at, was.nominee)
	}

	if !said || was.inc != is.inc {
		n.c.report.Endorsements++
		k.seen[at] = is
	}
}
