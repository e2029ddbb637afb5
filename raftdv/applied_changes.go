package raftdv

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/base/durable"
	"github.com/raftdv/dv/internal/base/format"
)

// Raft does not ask for a sync when only the commit index changes, because a leader repeats that index. A member
// that forgets the commit of a configuration change, however, returns to the old voters. If the removed ones are gone,
// there may never be a leader again. Setting Ready.MustSync would not help, because etcd's wal ignores it.
//
// A Node therefore saves the index and term of each change before it applies it, and raises the commit index to the
// last of them at its next start. The program may store an entry after it has applied it, so after a crash its log
// may lack that entry, or have an older leader's in its place. A record counts only if the log has an entry with the
// same index and term. By raft's Log Matching Property, the log up to there is then the one that was committed.

const (
	// changesFile is the file in Config.Dir that lists the applied configuration changes.
	changesFile    = "dv-changes"
	changesVersion = 1

	// maxAppliedChanges limits the changes in changesFile. The oldest are dropped.
	maxAppliedChanges = 256
)

// appliedChanges lists committed configuration changes that the program has passed to the Node. Its exported fields
// are the contents of changesFile. It must be used only while Config.Dir is locked.
type appliedChanges struct {
	Version int             `json:"version"`
	Changes []appliedChange `json:"changes"` // sorted by index

	file string
}

type appliedChange struct {
	Index uint64 `json:"index"`
	Term  uint64 `json:"term"`
	// Rejected means that the change would have left no voter. A replay could not always tell, because raft may
	// start with a later configuration than the one that the change met.
	Rejected bool `json:"rejected,omitempty"`
}

// readAppliedChanges reads changesFile, if dir has one.
func readAppliedChanges(dir string) (*appliedChanges, error) {
	a := &appliedChanges{Version: changesVersion, file: filepath.Join(dir, changesFile)}
	b, err := os.ReadFile(a.file)
	if errors.Is(err, fs.ErrNotExist) {
		return a, nil
	}
	if err == nil {
		err = format.CheckJSON(b, changesVersion)
	}
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", a.file, err)
	}

	if err := json.Unmarshal(b, a); err != nil {
		return nil, fmt.Errorf("%s is corrupt: %w: delete it, which loses no entries", a.file, err)
	}
	return a, nil
}

// replace makes changes the contents of the list and of its file.
func (a *appliedChanges) replace(changes []appliedChange) error {
	if slices.Equal(changes, a.Changes) {
		return nil
	}

	b, _ := json.Marshal(appliedChanges{Version: changesVersion, Changes: changes}) // Numbers always encode.
	if err := durable.Write(a.file, b); err != nil {
		return fmt.Errorf("save the list of applied configuration changes: %w", err)
	}
	a.Changes = changes
	return nil
}

// add saves a change, and returns it. If the change is being replayed, add returns the earlier record instead.
func (a *appliedChanges) add(c appliedChange) (appliedChange, error) {
	i, found := slices.BinarySearchFunc(a.Changes, c.Index, func(c appliedChange, index uint64) int {
		return cmp.Compare(c.Index, index)
	})
	if found {
		return a.Changes[i], nil
	}

	changes := slices.Insert(slices.Clone(a.Changes), i, c)
	return c, a.replace(changes[max(len(changes)-maxAppliedChanges, 0):])
}

// keepStored forgets the changes that log lacks. Those that it has compacted need no record, and the others are
// added again when the leader has sent them. A record that stayed could match a new entry after the logs of all
// members have been restored from backups.
func (a *appliedChanges) keepStored(log raft.Storage) error {
	first, firstErr := log.FirstIndex()
	last, lastErr := log.LastIndex()
	if err := errors.Join(firstErr, lastErr); err != nil {
		return fmt.Errorf("read raft.Config.Storage: %w", err)
	}

	var stored []appliedChange
	for _, c := range a.Changes {
		if c.Index < first || c.Index > last {
			continue
		}

		term, err := log.Term(c.Index)
		if err != nil {
			return fmt.Errorf("read the term of entry %d from raft.Config.Storage: %w", c.Index, err)
		}
		if term == c.Term {
			stored = append(stored, c)
		}
	}
	return a.replace(stored)
}

// recoverCommit returns the HardState of log with the commit index raised to the last change that log has. It returns
// nil if the commit index is high enough.
func (a *appliedChanges) recoverCommit(log raft.Storage) (*raftpb.HardState, error) {
	if err := a.keepStored(log); err != nil {
		return nil, err
	}
	hard, _, err := log.InitialState()
	if err != nil {
		return nil, fmt.Errorf("read raft.Config.Storage: %w", err)
	}

	for _, c := range slices.Backward(a.Changes) {
		// A lower term means that the crash has interrupted the write of the entry, which was never acknowledged.
		if c.Index > hard.GetCommit() && c.Term <= hard.GetTerm() {
			return &raftpb.HardState{Term: new(hard.GetTerm()), Vote: new(hard.GetVote()), Commit: &c.Index}, nil
		}
	}
	return nil, nil
}

// withRecoveredCommit returns the storage from which raft must start in place of the program's storage s.
func (c *cluster) withRecoveredCommit(s raft.Storage) raft.Storage {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.recovered == nil {
		return s
	}
	return recoveredStorage{Storage: s, hard: c.recovered}
}

// announceRecoveredCommit adds the recovered commit index to raft's first Ready. Raft believes that the program has
// stored it. A program that has not could take a snapshot beyond its commit index, from which raft does not start.
// The caller must hold mu.
func (c *cluster) announceRecoveredCommit(rd *raft.Ready) {
	if c.recovered != nil && raft.IsEmptyHardState(rd.HardState) {
		rd.HardState = c.recovered
	}
	c.recovered = nil
}

// A recoveredStorage is a storage with another HardState.
type recoveredStorage struct {
	raft.Storage
	hard *raftpb.HardState
}

func (s recoveredStorage) InitialState() (*raftpb.HardState, *raftpb.ConfState, error) {
	_, conf, err := s.Storage.InitialState()
	return s.hard, conf, err
}
