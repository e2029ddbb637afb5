package hooks

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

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
	Members []uint64 `json:"members"` // includes all voters from before the forced start
}

// A Start describes what a member has found in its data directory.
type Start struct {
	Self uint64
	// Snapshot may be nil, Log has the entries that follow it, and Commit is the result of [StartCommit].
	Snapshot *raftpb.Snapshot
	Log      []*raftpb.Entry
	Commit   uint64
	Database Database
}

// committed returns the last index in the log that is known to be committed. After a crash, the database can have
// applied entries beyond the WAL's commit index.
func (s Start) committed() uint64 {
	if isReplaced(s.Log, s.Database) {
		return s.Commit
	}
	return max(s.Commit, s.Database.ConsistentIndex())
}

// configurations returns the voters of each configuration from the last committed one to the end of the log. They
// include voters whose addition etcd has rejected, because the log does not show that.
func (s Start) configurations() (all [][]uint64) {
	voters := make(map[uint64]bool)
	for _, id := range s.Snapshot.GetMetadata().GetConfState().GetVoters() {
		voters[id] = true
	}

	committed := s.committed()
	for _, e := range s.Log {
		var change raftpb.ConfChange
		if e.GetType() != raftpb.EntryConfChange || proto.Unmarshal(e.Data, &change) != nil {
			continue
		}

		if e.GetIndex() > committed {
			all = append(all, slices.Sorted(maps.Keys(voters)))
		}
		switch change.GetType() {
		case raftpb.ConfChangeAddNode: // This also promotes a learner. etcd never demotes a voter.
			voters[change.GetNodeId()] = true
		case raftpb.ConfChangeRemoveNode:
			delete(voters, change.GetNodeId())
		}
	}
	return append(all, slices.Sorted(maps.Keys(voters)))
}

// CheckForced is called at every start from a WAL. It returns an error if --force-new-cluster was left set while
// voters were added that could form a majority without this member. This member would remove them from its own list
// and serve alone, while they went on, and each side would lose the other's writes.
func CheckForced(cfg config.ServerConfig, s Start) error {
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
		if added := previous.addedMajority(s); added != nil {
			return fmt.Errorf("--force-new-cluster is still set although the voters %s were added after it took effect, "+
				"and can form a majority without this member, so this start would split the cluster: "+
				"remove the flag, or delete %s if the other members are lost again", added, path)
		}
	}

	if !cfg.ForceNewCluster {
		return nil
	}
	voters := slices.Concat(s.configurations()...)
	slices.Sort(voters)
	text, _ := json.Marshal(forcedRecord{Version: forcedVersion, Members: slices.Compact(voters)}) // It cannot fail.
	return durable.Write(path, text)
}

// addedMajority returns voters that were added after the forced start and are a majority of some configuration of s,
// or nil.
func (r forcedRecord) addedMajority(s Start) types.IDSlice {
	for _, voters := range s.configurations() {
		var added types.IDSlice
		for _, id := range voters {
			if id != s.Self && !slices.Contains(r.Members, id) {
				added = append(added, types.ID(id))
			}
		}
		if len(added) > len(voters)/2 {
			return added
		}
	}
	return nil
}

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
