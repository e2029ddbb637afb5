package main

import (
	"fmt"
	"path/filepath"

	"go.uber.org/zap"

	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// log is the member's raft log. It is persisted in etcd's WAL format, because raft requires
// acknowledged entries to survive a restart. Raft reads from a copy in memory.
type log struct {
	*raft.MemoryStorage
	disk *wal.WAL
}

// openLog opens or creates the log in dir, and reports whether it contains state from an earlier
// run.
func openLog(dir string, lg *zap.Logger) (l *log, existed bool, err error) {
	l = &log{MemoryStorage: raft.NewMemoryStorage()}
	dir = filepath.Join(dir, "wal")
	if !wal.Exist(dir) {
		l.disk, err = wal.Create(lg, dir, nil)
		return l, false, err
	}
	if l.disk, err = wal.Open(lg, dir, &walpb.Snapshot{}); err != nil {
		return nil, false, fmt.Errorf("%s: %w", dir, err)
	}
	_, state, entries, err := l.disk.ReadAll()
	if err != nil {
		l.disk.Close()
		return nil, false, fmt.Errorf("%s: %w", dir, err)
	}
	if raft.IsEmptyHardState(state) { // The previous process exited before it saved any state.
		return l, false, nil
	}
	if err := l.Append(entries); err != nil {
		return nil, false, err
	}
	return l, true, l.SetHardState(state)
}

// save returns once the hard state and the entries are on stable storage.
func (l *log) save(state *raftpb.HardState, entries []*raftpb.Entry) error {
	if err := l.disk.Save(state, entries); err != nil {
		return err
	}
	if !raft.IsEmptyHardState(state) {
		if err := l.SetHardState(state); err != nil {
			return err
		}
	}
	return l.Append(entries)
}
