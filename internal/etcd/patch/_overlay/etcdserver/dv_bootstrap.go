package etcdserver

import (
	"go.etcd.io/etcd/server/v3/config"
	serverstorage "go.etcd.io/etcd/server/v3/storage"

	"github.com/raftdv/dv/raftdv/etcdhook"
)

// dvPrepare corrects the commit index that was read from the WAL, and checks that the member may start. If not, it
// closes the WAL.
func (wal *bootstrappedWAL) dvPrepare(cfg config.ServerConfig) error {
	if commit := etcdhook.StartCommit(wal.ents, wal.st.GetCommit()); commit > wal.st.GetCommit() {
		wal.st.Commit = &commit
	}

	err := etcdhook.CheckForced(cfg, serverstorage.GetEffectiveNodeIDsFromWALEntries(wal.lg, wal.snapshot, wal.ents))
	if err != nil {
		wal.w.Close()
	}
	return err
}
