package hooks

import (
	"os"
	"path/filepath"

	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/etcd/datacheck"
)

// Offline is the patched server's code for the files of a member that does not run. Like etcd's own, it reports
// most failures to the logger, as fatal errors or panics.
type Offline interface {
	// ReadWAL returns what a start would read from the WAL in dir after the given snapshot. It changes nothing.
	ReadWAL(lg *zap.Logger, dir string, from *walpb.Snapshot) (metadata []byte, _ *raftpb.HardState, _ []*raftpb.Entry, _ error)
	// Apply applies to the database at path the entries that follow its consistent index, as the member self would.
	// It does not sync the file.
	Apply(lg *zap.Logger, path string, self types.ID, entries []*raftpb.Entry) error
}

var offline Offline

// SetOffline is called by the patched server while the program is initialized.
func SetOffline(o Offline) { offline = o }

// OfflineServer returns the patched server's implementation of Offline, or nil if the program lacks that server.
func OfflineServer() Offline { return offline }

// Doubt returns what a stopped member has recorded against its own data, or "" if there is nothing. dir is its member
// directory.
func Doubt(dir string) string {
	if divergence, _ := os.ReadFile(filepath.Join(dir, unverifiedFile)); len(divergence) > 0 {
		return "it has exited because a majority had other data"
	}
	return datacheck.Recall(filepath.Join(dir, findingsFile))
}
