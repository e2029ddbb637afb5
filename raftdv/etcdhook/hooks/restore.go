package hooks

import (
	"errors"
	"io/fs"
	"path/filepath"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/server/v3/config"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/base/durable"
	"github.com/raftdv/dv/internal/etcd/datacheck"
	"github.com/raftdv/dv/internal/etcd/fence"
)

// CheckFence is called before the database at path is opened. If an unfinished restore has fenced it, bbolt would
// call the file invalid, so CheckFence ends the process with the cause instead.
func CheckFence(lg *zap.Logger, path string) {
	if f, _ := fence.Read(path); f != nil {
		lg.Fatal("raftdv: a restore of this member has not finished; if it was interrupted, repeat 'etcd-dv restore'",
			zap.String("path", path))
	}
}

// A WAL is the part of etcd's write-ahead log that stores raft's state.
type WAL interface {
	Save(*raftpb.HardState, []*raftpb.Entry) error
}

// FinishRestore is called at every start from a WAL, with the state that was read from it. At the first start after
// a restore, it discards what the member directory says about positions in the old log, which remains there if only
// the snapshots and the WAL were replaced. It only logs its failures.
//
// A restore writes a vote in term 1. Nothing else does, because a new cluster begins in that term and holds its first
// election in the next. FinishRestore removes that vote from state and the WAL once the rest is durable. A start
// that is interrupted earlier is thus repeated, and no later one discards what the member has learned since.
func FinishRestore(cfg config.ServerConfig, state *raftpb.HardState, wal WAL) {
	if state.GetTerm() != 1 || state.GetVote() == raft.None {
		return
	}

	if err := discardPositions(cfg.MemberDir()); err != nil {
		cfg.Logger.Warn("raftdv: failed to discard the log positions from before the restore, "+
			"so correct members may count as rolled back or unfit; stop this member and delete the file",
			zap.Error(err))
		return
	}
	cfg.Logger.Info("raftdv: this is the first start after a restore, so any earlier log positions were discarded")

	state.Vote = new(raft.None)
	if err := wal.Save(proto.CloneOf(state), nil); err != nil {
		cfg.Logger.Warn("raftdv: failed to record the first start after a restore; check the WAL's disk", zap.Error(err))
	}
}

// discardPositions durably removes all that refers to terms, indexes, configurations and the founding from a member
// directory. The revision index does not, and checks by itself whether it describes the database's history.
func discardPositions(dir string) error {
	var errs []error
	for _, name := range []string{peersFile, viewFile, windowFile, foundedFile} {
		if err := durable.Remove(filepath.Join(dir, name)); !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	errs = append(errs, datacheck.ForgetOutvoted(filepath.Join(dir, findingsFile)))
	return errors.Join(append(errs, durable.SyncDir(dir))...)
}
