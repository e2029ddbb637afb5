package etcdserver

import (
	"go.etcd.io/etcd/server/v3/config"
	"go.etcd.io/etcd/server/v3/etcdserver/cindex"

	dvhooks "github.com/raftdv/dv/raftdv/etcdhook/hooks"
)

// dvPrepare finishes a restore, corrects the commit index that was read from the WAL, and checks that the member may
// start. If not, it closes the WAL.
func (wal *bootstrappedWAL) dvPrepare(cfg config.ServerConfig, ci cindex.ConsistentIndexer) error {
	dvhooks.FinishRestore(cfg, wal.st, wal.w)

	if commit := dvhooks.StartCommit(wal.ents, wal.st.GetCommit()); commit > wal.st.GetCommit() {
		wal.st.Commit = &commit
	}

	err := dvhooks.CheckForced(cfg, dvhooks.Start{
		Self:     uint64(wal.meta.nodeID),
		Snapshot: wal.snapshot,
		Log:      wal.ents,
		Commit:   wal.st.GetCommit(),
		Database: ci,
	})
	if err != nil {
		wal.w.Close()
	}
	return err
}
