package multiraft

import (
	"testing"
	"testing/synctest"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/dev/poll"
)

func TestLastVoterLeadsAfterCrashThatFollowsItsChange(t *testing.T) {
	for _, typ := range []raftpb.ConfChangeType{raftpb.ConfChangeRemoveNode, raftpb.ConfChangeAddLearnerNode} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 2, nil)
			m := c[1]
			m.add(0, 1, 2)
			c[2].add(0, 1, 2)
			m.lead(0)
			initial, err := m.replicas[0].log.Snapshot()
			must(t, err)

			must(t, m.ProposeConfChange(t.Context(), 0, &raftpb.ConfChange{Type: &typ, NodeId: new(uint64(2))}))
			poll.Until(t, "the change is applied", func() bool {
				return m.inspect(0, func(r *replica) bool { return len(r.conf.GetVoters()) == 1 })
			})
			c[2].stop()
			m.stop()

			// Only what the program had to sync survives.
			old := m.replicas[0]
			entries, err := old.log.Entries(2, old.applied+1, 1<<20)
			must(t, err)
			r := &replica{log: raft.NewMemoryStorage()}
			must(t, m.handle(r, Ready{Ready: raft.Ready{Snapshot: initial, HardState: old.synced, Entries: entries}}))
			m.replicas[0] = r

			m.start()
			m.proposeAll(1, "alone")
			m.awaitAll(1, "alone")
		})
	}
}
