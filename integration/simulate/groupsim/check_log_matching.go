package groupsim

import (
	"hash/crc32"

	"go.etcd.io/raft/v3/raftpb"
)

const checkLog = "log matching"

type position struct{ index, term uint64 }

type logRecord struct{ digest, previousTerm uint64 }

func digest(e *raftpb.Entry) uint64 {
	return mix(mix(e.GetTerm(), uint64(e.GetType())), uint64(crc32.ChecksumIEEE(e.Data)))
}

// checkLogMatching checks that two logs with an entry of the same index and term are identical up
// to that entry. By induction it suffices to compare the entry and the term of its predecessor.
func (c *cluster) checkLogMatching(r *replica, stored []*raftpb.Entry) {
	for _, e := range stored {
		previous, err := r.Term(e.GetIndex() - 1)
		r.must(err)

		at := position{index: e.GetIndex(), term: e.GetTerm()}
		record := logRecord{digest: digest(e), previousTerm: previous}
		if other, ok := r.g.entries[at]; ok && other != record {
			c.fail(checkLog, r.g, "the log of host %v differs from another log up to index %d of term %d",
				r.host.id, at.index, at.term)
		}
		r.g.entries[at] = record
	}
}
