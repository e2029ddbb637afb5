package groupsim

import (
	"errors"

	"go.etcd.io/raft/v3"
)

const checkComplete = "leader completeness"

// checkLeaderCompleteness checks that r, which is a leader, has the entries that were committed in
// earlier terms. Because of log matching it suffices to look for the last of them.
func (c *cluster) checkLeaderCompleteness(r *replica) {
	index := r.g.commitIndex()
	for r.g.committed[index].by >= r.term {
		index--
	}

	// checkStateMachine covers the entries that a snapshot has replaced.
	term, err := r.Term(index)
	if !errors.Is(err, raft.ErrCompacted) && term != r.g.committed[index].term {
		c.fail(checkComplete, r.g, "host %v leads term %d without the committed entry at index %d",
			r.host.id, r.term, index)
	}
}
