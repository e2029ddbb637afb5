package simulate

import (
	"encoding/binary"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
)

// This file checks that a follower's row shows exactly where its log ends, once its raft has answered every
// append (invariant E6). A follower whose row shows less or more cannot be compared with the others, and
// seems to be waiting for its disk.

const checkE6 = "E6"

// These locate the flags, and the bounds of the last log entry, within the election section of a row (see
// internal/core/election/section.go).
const (
	electionFlags = 20
	lowerBound    = 64
	upperBound    = 80

	canEndorse = 4 // the flag of a member that knows its log well enough to take part in an election
)

// logBoundsCheck checks the bounds of the last log entry in the followers' rows (invariant E6).
type logBoundsCheck struct{ sections []byte }

// idle records that n has processed all its input, and that its raft has no Ready.
func (k *logBoundsCheck) idle(n *node) {
	arbiter := n.eng.Arbiter()
	if arbiter == nil || n.attacker != nil || n.rn.BasicStatus().RaftState != raft.StateFollower {
		return
	}

	index, err := n.log.LastIndex()
	n.must(err)
	term, err := n.log.Term(index)
	n.must(err)
	if term != n.term {
		return // An earlier leader's entries may or may not have been truncated.
	}

	k.sections = arbiter.AppendSection(k.sections[:0])
	s, _ := fabric.FindSection(k.sections, sectionid.Election)
	if binary.LittleEndian.Uint32(s.Value[electionFlags:])&canEndorse == 0 {
		return
	}

	last := position{term: term, index: index}
	lower := decodeBound(s.Value[lowerBound:])
	upper := decodeBound(s.Value[upperBound:])
	if lower != last || upper != last {
		n.c.fail(checkE6, "member %s has answered every append and its log ends at %+v, but its row says %+v to %+v",
			n.m.id, last, lower, upper)
	}
}

func decodeBound(b []byte) position {
	return position{term: binary.LittleEndian.Uint64(b), index: binary.LittleEndian.Uint64(b[8:])}
}
