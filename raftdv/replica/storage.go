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
	"github.com/raftdv/dv/raftdv"
)

// segmentsPerSnapshot is the number of segments that Config.SnapshotAfter fills.
const segmentsPerSnapshot = 4

// A storage is a locked Config.Dir, and the copy of its log that raft reads.
//
// The last record of the log describes the whole directory, so each change is atomic. A snapshot is durable before a
// record names it, and a file is removed only when the last durable record no longer does.
//
// Any goroutine may call the methods of raft.Storage and raftdv.SnapshotStreamer. The replica's loop calls the others.
type storage struct {
	*raft.MemoryStorage
	disk     Disk
	lock     io.Closer
	log      *log
	contents *contents                // until repair
	meta     *raftpb.SnapshotMetadata // of the current snapshot, or nil
	logger   *slog.Logger
	fail     func(error) // stops the replica
	removals sync.WaitGroup

	mu       sync.Mutex // held to change snapshot, and to open its file
	snapshot uint64     // ID of the current snapshot, or 0
}

var _ raftdv.SnapshotStreamer = (*storage)(nil)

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
		snapshot, err := openSnapshot(context.Background(), s.disk, stored.Snapshot)
		if err != nil {
			return err
		}
		snapshot.Close()
		s.snapshot = stored.Snapshot
		s.meta = snapshot.meta
		rd.Snapshot = &raftpb.Snapshot{Metadata: s.meta}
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
		return fmt.Errorf("%s belongs to cluster %d, not to cluster %d: correct Network.ClusterID, which Recover changes",
			cfg.Dir, stored, cfg.Network.ClusterID)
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
		return e.GetType() != raftpb.EntryNormal && e.GetIndex() > s.log.written.Commit
	}

	var err error
	switch {
	case !raft.IsEmptySnap(rd.Snapshot):
		// The snapshot replaces all entries, including those after its index.
		s.log.endSegment()
		id := binary.LittleEndian.Uint64(rd.Snapshot.GetData())
		err = s.switchSnapshot(id, rd.Snapshot.GetMetadata(), s.log.drop(math.MaxUint64), rd.Entries)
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

// adopt makes a snapshot of this member's own state the current one. The same record syncs the commit index.
func (s *storage) adopt(id uint64, meta *raftpb.SnapshotMetadata) error {
	return s.switchSnapshot(id, meta, s.log.drop(meta.GetIndex()), nil)
}

// switchSnapshot writes a record that names the snapshot id, and then removes the former one and the dropped segments.
func (s *storage) switchSnapshot(id uint64, meta *raftpb.SnapshotMetadata, dropped []string, entries []*raftpb.Entry) error {
	s.log.state.Snapshot = id
	if err := s.log.write(entries); err != nil {
		return err
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.snapshot != 0 {
		dropped = append(dropped, snapshotName(s.snapshot))
	}
	s.snapshot = id
	s.meta = meta

	// Removing a large file takes long.
	s.removals.Go(func() { s.remove(dropped...) })
	return nil
}

// remove removes files that no record names. The next start removes those that remain.
func (s *storage) remove(names ...string) {
	for _, name := range names {
		if err := s.disk.Remove(name); err != nil {
			s.logger.Warn("cannot remove an obsolete file", slog.Any("error", err))
		}
	}
}

// restore passes the current snapshot, if there is one, to the function of a state machine.
func (s *storage) restore(ctx context.Context, restore func(io.Reader) error) error {
	if s.snapshot == 0 {
		return nil
	}
	snapshot, err := openSnapshot(ctx, s.disk, s.snapshot)
	if err != nil {
		return err
	}
	defer snapshot.Close()

	// The state machine may stop before the end, or mistake an error for the end.
	err = restore(snapshot)
	if _, readErr := io.Copy(io.Discard, snapshot); readErr != nil {
		return readErr
	}
	if err != nil {
		return fmt.Errorf("restore the state machine from %s: %w", snapshot.name, err)
	}
	return nil
}

func (s *storage) close() error {
	s.removals.Wait()
	return errors.Join(s.log.close(), s.lock.Close())
}
