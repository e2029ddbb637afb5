package hooks

import (
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/pkg/v3/pbutil"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/raftdv/etcdhook"
)

// logAfter returns a log that follows the given index, with one entry for each letter of kinds: a put, a large
// put, a deletion, a transaction, a revocation, a member change, or the first entry of a new term. It begins in term 2.
func logAfter(index uint64, kinds string) (log []*raftpb.Entry) {
	requests := map[rune]*pb.InternalRaftRequest{
		'p': {Put: &pb.PutRequest{Key: []byte("key")}},
		'P': {Put: &pb.PutRequest{Value: make([]byte, 20<<10)}},
		'd': {DeleteRange: &pb.DeleteRangeRequest{}},
		't': {Txn: &pb.TxnRequest{}},
		'r': {LeaseRevoke: &pb.LeaseRevokeRequest{ID: 1}},
	}

	term := uint64(2)
	for _, kind := range kinds {
		index++
		entry := &raftpb.Entry{Index: new(index)}
		switch kind {
		case 'n':
			term++
		case 'm':
			entry.Type = raftpb.EntryConfChange.Enum()
		default:
			entry.Data = pbutil.MustMarshalMessage(requests[kind])
		}
		entry.Term = new(term)
		log = append(log, entry)
	}
	return log
}

// appliedEntry implements Database.
type appliedEntry struct{ index, term uint64 }

func (e appliedEntry) ConsistentIndex() uint64 { return e.index }
func (e appliedEntry) DVTerm() uint64          { return e.term }

func TestForcedClusterKeepsOnlyWritesThatLeaderCanHaveOffered(t *testing.T) {
	const snapshotIndex = 10
	snapshot := &raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{Index: new(uint64(snapshotIndex)), Term: new(uint64(1))}}

	for name, c := range map[string]struct {
		committed   string
		uncommitted string
		disable     []etcdhook.Feature
		db          appliedEntry
		wantKept    int
		wantTerm    uint64
	}{
		"an empty log":              {wantTerm: 1},
		"a committed log":           {committed: "pnp", wantTerm: 3},
		"writes":                    {committed: "rn", uncommitted: "pdt", wantKept: 3, wantTerm: 3},
		"after a snapshot":          {uncommitted: "p", wantKept: 1, wantTerm: 2},
		"a revocation":              {committed: "p", uncommitted: "prp", wantKept: 1, wantTerm: 2},
		"a member change":           {uncommitted: "mp", wantTerm: 1},
		"an unfinished term":        {uncommitted: "pnp", wantKept: 1, wantTerm: 2},
		"large writes":              {committed: "PP", uncommitted: "PPp", wantKept: 1, wantTerm: 2},
		"a matching database":       {committed: "p", uncommitted: "p", db: appliedEntry{11, 2}, wantKept: 1, wantTerm: 2},
		"a database without a term": {committed: "p", uncommitted: "p", db: appliedEntry{11, 0}, wantKept: 1, wantTerm: 2},
		"a later leader's database": {committed: "p", uncommitted: "p", db: appliedEntry{11, 3}, wantTerm: 3},
		"without early commit":      {committed: "p", uncommitted: "p", disable: []etcdhook.Feature{etcdhook.EarlyCommit}, wantTerm: 2},
	} {
		reset(t)
		if err := etcdhook.Configure(etcdhook.Settings{Disable: c.disable}); err != nil {
			t.Fatal(err)
		}
		core, logs := observer.New(zap.InfoLevel)
		log := logAfter(snapshotIndex, c.committed+c.uncommitted)
		commit := snapshotIndex + uint64(len(c.committed))

		want := commit + uint64(c.wantKept)
		if got := ForcedCommit(zap.New(core), snapshot, log, commit, c.db); got != want {
			t.Errorf("%s: ForcedCommit() = %d, want %d", name, got, want)
		}

		fields := logs.All()[0].ContextMap()
		kept := fields["writes-kept-after-commit-index"]
		if fields["last-term"] != c.wantTerm || fields["last-index"] != want || kept != uint64(c.wantKept) {
			t.Errorf("%s: logged %v, want term %d, index %d and %d writes", name, fields, c.wantTerm, want, c.wantKept)
		}
	}
}
