package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"slices"
	"sync"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/transport/datadir"
)

// segmentsPerSnapshot is the number of segments that Config.SnapshotAfter fills.
const segmentsPerSnapshot = 4

// A storage is a locked Config.Dir, and the copy of its log that raft reads.
//
// The last record of the log describes the whole directory, so each change is atomic. A snapshot is durable before a
// record names it, and a file is removed only when the last durable record no longer does.
//
// Any goroutine may call the methods of raft.Storage, and use copies. The replica's loop calls the other methods.
type storage struct {
	*raft.MemoryStorage
	disk     Disk
	lock     io.Closer
	log      *log
	contents *contents // until repair
	current  snapshot  // the one that the log continues, or zero
	copies   copies
	logger   *slog.Logger
	removals sync.WaitGroup
}

// openStorage locks and reads cfg.Dir. The caller must call repair before anything is written.
func openStorage(cfg *Config) (*storage, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	lock, err := datadir.Lock(cfg.Dir)
	if err != nil {
		return nil, err
	}

	s := &storage{MemoryStorage: raft.NewMemoryStorage(), disk: cfg.Disk, lock: lock, logger: cfg.logger()}
	s.copies.init(cfg, s.removeLater)
	if err := s.load(cfg); err != nil {
		lock.Close()
		return nil, fmt.Errorf("open %s: %w", cfg.Dir, err)
	}
	return s, nil
}

func (s *storage) load(cfg *Config) (err error) {
	s.log, s.contents, err = readLog(cfg.Disk, cfg.Dir, cfg.SnapshotAfter/segmentsPerSnapshot)
	if err != nil {
		return err
	}

	stored := &s.log.state
	if s.log.isEmpty() {
		*stored = state{Cluster: cfg.Network.ClusterID, Member: uint64(cfg.ID)}
		return nil
	}
	if owner := fabric.MemberID(stored.Member); owner != cfg.ID {
		return fmt.Errorf("the directory belongs to member %v, not to member %v: give each member its own directory",
			owner, cfg.ID)
	}

	rd := &raft.Ready{HardState: &raftpb.HardState{Term: new(stored.Term), Vote: new(stored.Vote), Commit: new(stored.Commit)}}
	if stored.Snapshot != 0 {
		file, err := openSnapshot(context.Background(), s.disk, stored.Snapshot)
		if err != nil {
			return err
		}
		defer file.Close()

		// A state is verified before it is used, but a checkpoint is not read again.
		if !file.hasState {
			if err := file.verify(); err != nil {
				return err
			}
		}

		s.current = file.snapshot
		s.copies.setCurrent(s.current)
		rd.Snapshot = &raftpb.Snapshot{Metadata: s.current.meta}
	}

	rd.Entries, err = s.contents.entries()
	if err != nil {
		return err
	}
	if !fitTogether(rd) {
		return damaged(snapshotName(stored.Snapshot), "is not the snapshot that the log continues")
	}
	return s.remember(rd)
}

// checkCluster returns an error if the directory belongs to another cluster than that of cfg.
func (s *storage) checkCluster(cfg *Config) error {
	if stored := s.log.state.Cluster; stored != cfg.Network.ClusterID {
		return fmt.Errorf("%s belongs to cluster %d, not to cluster %d: correct Network.ClusterID, "+
			"which Restore, Import and Recover change", cfg.Dir, stored, cfg.Network.ClusterID)
	}
	return nil
}

// fitTogether reports whether the entries of rd continue its snapshot, and reach its commit index.
func fitTogether(rd *raft.Ready) bool {
	first := rd.Snapshot.GetMetadata().GetIndex()
	last := first
	if n := len(rd.Entries); n > 0 {
		if rd.Entries[0].GetIndex() > first+1 {
			return false
		}
		last = rd.Entries[n-1].GetIndex()
	}
	return first <= rd.GetCommit() && rd.GetCommit() <= last
}

// repair prepares the directory for writing.
func (s *storage) repair() error {
	if s.contents.torn {
		s.logger.Warn("discarding the incomplete last write to the log; a crash has interrupted it, or else it is damaged",
			slog.Uint64("record", s.log.next))
	}
	err := s.log.repair(s.contents)
	s.contents = nil
	return err
}

// save stores the HardState, the Entries and the Snapshot of rd.
func (s *storage) save(rd *raft.Ready) error {
	if !raft.IsEmptyHardState(rd.HardState) {
		s.log.state.Term = rd.GetTerm()
		s.log.state.Vote = rd.GetVote()
		s.log.state.Commit = rd.GetCommit()
	}

	// A commit index can wait for the next record, because the leader repeats it. After a change of members, there may
	// be no leader that could.
	isNewChange := func(e *raftpb.Entry) bool {
		return isChange(e) && e.GetIndex() > s.log.written.Commit
	}

	var err error
	switch {
	case !raft.IsEmptySnap(rd.Snapshot):
		id := binary.LittleEndian.Uint64(rd.Snapshot.GetData())
		err = s.replaceLog(snapshot{id: id, meta: rd.Snapshot.GetMetadata(), hasState: true}, rd.Entries)
	case rd.MustSync || slices.ContainsFunc(rd.CommittedEntries, isNewChange):
		err = s.log.write(rd.Entries)
	}
	if err != nil {
		return err
	}
	return s.remember(rd)
}

// remember applies rd to the copy in memory.
func (s *storage) remember(rd *raft.Ready) error {
	if !raft.IsEmptySnap(rd.Snapshot) {
		if err := s.ApplySnapshot(rd.Snapshot); err != nil {
			return err
		}
	}
	if !raft.IsEmptyHardState(rd.HardState) {
		_ = s.SetHardState(rd.HardState) // It never fails.
	}
	return s.Append(rd.Entries)
}

// replaceLog makes next the current snapshot, in place of all entries, including those after its index.
func (s *storage) replaceLog(next snapshot, entries []*raftpb.Entry) error {
	s.log.endSegment()
	return s.switchSnapshot(next, s.log.drop(math.MaxUint64), entries)
}

// adopt makes a snapshot of this member's own state the current one. The same record syncs the commit index.
func (s *storage) adopt(own snapshot) error {
	return s.switchSnapshot(own, s.log.drop(own.index()), nil)
}

// switchSnapshot writes a record that names next, and then removes the former snapshot and the dropped segments.
func (s *storage) switchSnapshot(next snapshot, dropped []string, entries []*raftpb.Entry) error {
	s.log.state.Snapshot = next.id
	if err := s.log.write(entries); err != nil {
		return err
	}

	if s.current.id != 0 {
		dropped = append(dropped, snapshotName(s.current.id))
	}
	s.current = next
	s.copies.setCurrent(next)
	s.removeLater(dropped...)
	return nil
}

// removeLater calls remove in the background, because removing a large file takes long.
func (s *storage) removeLater(names ...string) { s.removals.Go(func() { s.remove(names...) }) }

// remove removes files that no record names. The next start removes those that remain.
func (s *storage) remove(names ...string) {
	for _, name := range names {
		if err := s.disk.Remove(name); err != nil {
			s.logger.Warn("cannot remove an obsolete file", slog.Any("error", err))
		}
	}
}

func (s *storage) close() error {
	s.copies.close()
	s.removals.Wait()
	return errors.Join(s.log.close(), s.lock.Close())
}
