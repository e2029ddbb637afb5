package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"maps"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
)

// These raft settings match raft.go and bootstrap.go in etcdserver 3.7, and the defaults of the
// flags --heartbeat-interval and --election-timeout.
const (
	raftTick        = 100 * time.Millisecond
	electionTicks   = 10
	heartbeatTicks  = 1
	maxInflightMsgs = 512
	maxSizePerMsg   = 1 << 20
)

const (
	// All members start from an empty snapshot with this index and term.
	firstIndex = 1
	firstTerm  = 1
	// keptSegments is the number of files to which a trimmed WAL shrinks.
	keptSegments = 2
)

// A raftLog is the log of a member of any system that is built on go.etcd.io/raft. It is in memory, and in etcd's
// WAL if the member is durable.
type raftLog struct {
	env     *raftEnv
	memory  *raft.MemoryStorage
	wal     *wal.WAL // nil unless the member is durable
	applied atomic.Uint64
}

func newRaftLog(env *raftEnv) (*raftLog, error) {
	l := &raftLog{env: env, memory: raft.NewMemoryStorage()}
	l.applied.Store(firstIndex)

	first := &raftpb.SnapshotMetadata{
		ConfState: &raftpb.ConfState{Voters: slices.Sorted(maps.Keys(env.Addrs))},
		Index:     new(uint64(firstIndex)),
		Term:      new(uint64(firstTerm)),
	}
	err := errors.Join(
		l.memory.ApplySnapshot(&raftpb.Snapshot{Metadata: first}),
		l.memory.SetHardState(&raftpb.HardState{Term: first.Term, Commit: first.Index}),
	)
	if err != nil || !env.Durable {
		return l, err
	}

	dir := filepath.Join(env.Dir, "wal")
	l.wal, err = wal.Create(zap.NewNop(), dir, nil)
	if err != nil {
		return nil, fmt.Errorf("create the WAL: %w", err)
	}
	purgeErrors := fileutil.PurgeFile(zap.NewNop(), dir, "wal", keptSegments, trimInterval, nil)
	go func() { env.fail(fmt.Errorf("delete old files of the WAL: %w", <-purgeErrors)) }()
	return l, nil
}

// config returns the settings of the raft node that uses the log.
func (l *raftLog) config() *raft.Config {
	return &raft.Config{
		ID:              l.env.ID,
		ElectionTick:    electionTicks,
		HeartbeatTick:   heartbeatTicks,
		Storage:         l.memory,
		Applied:         firstIndex,
		MaxSizePerMsg:   maxSizePerMsg,
		MaxInflightMsgs: maxInflightMsgs,
		CheckQuorum:     true,
		PreVote:         true,
		Logger:          &raft.DefaultLogger{Logger: log.New(io.Discard, "", 0)},
	}
}

// save stores the state and the entries of a Ready, and syncs them if raft requires that.
func (l *raftLog) save(rd *raft.Ready) error {
	if !raft.IsEmptySnap(rd.Snapshot) {
		return errors.New("received a snapshot, although the leader drops only entries that all members have applied")
	}
	if l.wal != nil {
		if err := l.wal.Save(rd.HardState, rd.Entries); err != nil {
			return fmt.Errorf("write the WAL: %w", err)
		}
	}

	if !raft.IsEmptyHardState(rd.HardState) {
		if err := l.memory.SetHardState(rd.HardState); err != nil {
			return err
		}
	}
	return l.memory.Append(rd.Entries)
}

// apply passes the proposals among committed entries to the state machine.
func (l *raftLog) apply(entries []*raftpb.Entry) {
	for _, e := range entries {
		// A new leader's first entry is empty.
		if len(e.GetData()) > 0 {
			l.env.apply(e.GetData())
		}
		l.applied.Store(e.GetIndex())
	}
}

func (l *raftLog) trim(index uint64) error {
	if err := l.memory.Compact(index); err != nil && !errors.Is(err, raft.ErrCompacted) {
		return err
	}
	if l.wal == nil {
		return nil
	}
	return l.wal.ReleaseLockTo(index)
}

// member returns the member that consists of the log and a node.
func (l *raftLog) member(node raft.Node) *raftMember {
	return &raftMember{
		propose: func(data []byte) error { return node.Propose(context.Background(), data) },
		leadership: func() leadership {
			s := node.Status()
			return leadership{leader: s.Lead, term: s.GetTerm()}
		},
		campaign:     func() error { return node.Campaign(context.Background()) },
		appliedIndex: l.applied.Load,
		trim:         l.trim,
	}
}
