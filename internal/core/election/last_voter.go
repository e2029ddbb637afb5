package election

import (
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// RemovesLastVoter reports whether the parts of a configuration change remove or demote all of m.Voters, and add no
// other. Raft panics when it applies such a change, even if that enters a joint configuration.
func (m Members) RemovesLastVoter(changes []*raftpb.ConfChangeSingle) bool {
	voters := slices.Clone(m.Voters)
	for _, change := range changes {
		if change.GetNodeId() == raft.None { // Raft skips this part.
			continue
		}

		id := fabric.MemberID(change.GetNodeId())
		switch change.GetType() {
		case raftpb.ConfChangeAddNode:
			voters = append(voters, id)
		case raftpb.ConfChangeRemoveNode, raftpb.ConfChangeAddLearnerNode:
			voters = slices.DeleteFunc(voters, func(voter fabric.MemberID) bool { return voter == id })
		}
	}
	return len(m.Voters) > 0 && len(voters) == 0
}
