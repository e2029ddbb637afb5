package election

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// MembersOf converts a raft ConfState, as returned by ApplyConfChange or stored in a snapshot, to
// Members.
func MembersOf(c *raftpb.ConfState) Members {
	ids := func(from ...uint64) (to []fabric.MemberID) {
		for _, id := range from {
			to = append(to, fabric.MemberID(id))
		}
		return to
	}

	return Members{
		Voters:   ids(c.GetVoters()...),
		Outgoing: ids(c.GetVotersOutgoing()...),
		Learners: append(ids(c.GetLearners()...), ids(c.GetLearnersNext()...)...),
	}
}

// Majority reports whether f holds for a majority of the voters, in both halves of a joint
// configuration.
func (m *Members) Majority(f func(fabric.MemberID) bool) bool {
	for _, half := range [...][]fabric.MemberID{m.Voters, m.Outgoing} {
		n := 0
		for _, id := range half {
			if f(id) {
				n++
			}
		}

		// The outgoing half is empty unless the configuration is joint.
		if len(half) > 0 && n <= len(half)/2 {
			return false
		}
	}
	return len(m.Voters) > 0
}
