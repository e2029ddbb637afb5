package etcdhook

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/config"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/base/durable"
	"github.com/raftdv/dv/internal/base/format"
)

// StartCommit returns the commit index with which a member starts. log and commit are those in its WAL.
//
// The WAL's commit index can be older than its entries. A member whose log had two member changes after that index
// would campaign among voters whose majority need not intersect that of the present ones. But a leader appends a
// change only when the previous one is committed, so the log itself shows that all but its last change are.
func StartCommit(log []*raftpb.Entry, commit uint64) uint64 {
	var lastChange uint64
	for _, e := range log {
		if e.GetType() != raftpb.EntryNormal {
			commit = max(commit, lastChange)
			lastChange = e.GetIndex()
		}
	}
	return commit
}

// forcedFile, in the member directory, exists from a start with --force-new-cluster until the next start without it.
const forcedFile = "dv-forced"

// forcedVersion is the format of forcedFile.
const forcedVersion = 1

// A forcedRecord is the content of forcedFile, in JSON.
type forcedRecord struct {
	Version int      `json:"version"`
	Members []uint64 `json:"members"` // before the forced start
}

// CheckForced is called at every start from a WAL, with the members that its log lists. It returns an error if
// --force-new-cluster was left set while members were added. This member would remove them from its own list and
// serve alone, while they could go on as a majority, and each side would lose the other's writes.
func CheckForced(cfg config.ServerConfig, members []uint64) error {
	path := filepath.Join(cfg.MemberDir(), forcedFile)
	previous, err := readForced(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		cfg.Logger.Warn("raftdv: cannot check whether --force-new-cluster was left set; delete the file to end this warning",
			zap.String("path", path), zap.Error(err))
		return nil
	case !cfg.ForceNewCluster:
		return durable.Remove(path)
	default:
		if i := slices.IndexFunc(members, previous.lacks); i >= 0 {
			return fmt.Errorf("--force-new-cluster is still set although member %s was added after it took effect, so "+
				"this start would split the cluster: remove the flag, or delete %s if the other members are lost again",
				types.ID(members[i]), path)
		}
	}

	if !cfg.ForceNewCluster {
		return nil
	}
	text, _ := json.Marshal(forcedRecord{Version: forcedVersion, Members: members}) // It cannot fail for this type.
	return durable.Write(path, text)
}

func (r forcedRecord) lacks(id uint64) bool { return !slices.Contains(r.Members, id) }

func readForced(path string) (r forcedRecord, err error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return r, err
	}
	if err := format.CheckJSON(text, forcedVersion); err != nil {
		return r, err
	}
	if err := json.Unmarshal(text, &r); err != nil {
		return r, err
	}
	if r.Version != forcedVersion {
		return r, errors.New("the file has no format version")
	}
	return r, nil
}
