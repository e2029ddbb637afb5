package fault

import (
	"path/filepath"
	"testing"

	"go.uber.org/zap"

	"go.etcd.io/etcd/etcdutl/v3/snapshot"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/datadir"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3"
)

// etcd-dv recognizes the first start after a restore by this vote. The patcher does not pin the code that writes it,
// because that is no part of the server.
func TestRestoreWritesVoteInFirstTerm(t *testing.T) {
	backup := filepath.Join(t.TempDir(), "backup.db")
	db := backend.NewDefaultBackend(zap.NewNop(), backup)
	tx := db.BatchTx()
	tx.LockOutsideApply()
	for _, bucket := range schema.AllBuckets {
		tx.UnsafeCreateBucket(bucket)
	}
	tx.Unlock()
	if err := db.Close(); err != nil {
		t.Fatal(err)
	}

	dir := t.TempDir()
	err := snapshot.NewV3(zap.NewNop()).Restore(snapshot.RestoreConfig{
		SnapshotPath:   backup,
		SkipHashCheck:  true,
		Name:           "m1",
		OutputDataDir:  dir,
		PeerURLs:       []string{"http://127.0.0.1:2380"},
		InitialCluster: "m1=http://127.0.0.1:2380",
	})
	if err != nil {
		t.Fatal(err)
	}

	state, err := wal.Verify(zap.NewNop(), datadir.ToWALDir(dir), &walpb.Snapshot{})
	if err != nil {
		t.Fatal(err)
	}
	if state.GetTerm() != 1 || state.GetVote() == raft.None {
		t.Errorf("the restored state is %v, want a vote in term 1: adapt FinishRestore", state)
	}
}
