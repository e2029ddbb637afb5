//go:build e2e

package clients

import (
	"fmt"
	"path/filepath"
	"slices"
	"testing"

	"go.uber.org/zap"
	"google.golang.org/protobuf/encoding/protowire"

	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/integration/rig/cluster"
)

// v2VersionRequest returns the request of the v2 API with which etcd 3.5 records the cluster's
// version. Its fields are an ID, a method, a path and a value.
func v2VersionRequest() []byte {
	request := protowire.AppendTag(nil, 1, protowire.VarintType)
	request = protowire.AppendVarint(request, 1)
	for i, text := range []string{"PUT", "/0/version", "3.5.0"} {
		request = protowire.AppendTag(request, protowire.Number(2+i), protowire.BytesType)
		request = protowire.AppendString(request, text)
	}
	return request
}

// openWAL opens the WAL of the stopped member m for appending, and returns its content.
func (c *testCluster) openWAL(m *cluster.Member) (*wal.WAL, *raftpb.HardState, []*raftpb.Entry) {
	c.t.Helper()
	beginning := &walpb.Snapshot{Index: new(uint64(0)), Term: new(uint64(0))}
	log, err := wal.Open(zap.NewNop(), filepath.Join(m.DataDir(), "member", "wal"), beginning)
	c.check(err)

	_, state, entries, err := log.ReadAll()
	c.check(err)
	return log, state, entries
}

// A cluster that began on etcd 3.5 keeps such entries in its WAL after the upgrade to 3.6.
func TestMemberStartsFromWALWithEntryOfEtcd35(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Config{Size: 1})
	m := c.Members()[0]
	m.Stop()

	log, state, entries := c.openWAL(m)
	last := entries[len(entries)-1]
	old := &raftpb.Entry{Term: last.Term, Index: new(last.GetIndex() + 1), Data: v2VersionRequest()}
	c.check(log.Save(state, []*raftpb.Entry{old}))
	c.check(log.Close())

	c.check(m.Restart(c.ctx))
}

// A crash can leave the WAL's commit index far behind its entries.
func TestMemberStartsWithAllButItsLastMemberChangeCommitted(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Config{Size: 1})
	m := c.Members()[0]
	added, err := c.client(m).MemberAddAsLearner(c.ctx, []string{"http://127.0.0.1:1"})
	c.check(err)
	c.check(errorOf(c.client(m).MemberRemove(c.ctx, added.Member.ID)))
	m.Stop()

	log, state, entries := c.openWAL(m)
	state.Commit = new(uint64(1))
	c.check(log.Save(state, nil))
	c.check(log.Close())
	c.check(m.Restart(c.ctx))

	// The changes are the member's own addition, and the learner's addition and removal.
	changes := slices.DeleteFunc(entries, func(e *raftpb.Entry) bool { return e.GetType() == raftpb.EntryNormal })
	if want := fmt.Sprintf(`"commit-index":%d}`, changes[1].GetIndex()); c.countInLog(m, want) == 0 {
		t.Errorf("the member did not restart with %s", want)
	}
}
