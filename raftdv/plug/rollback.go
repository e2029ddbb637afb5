package plug

import (
	"path/filepath"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"go.etcd.io/etcd/server/v3/config"

	"github.com/raftdv/dv/raftdv"
)

// Rollback says what happens to a member whose data directory was rolled back or restored. See raftdv.Rollback.
type Rollback string

const (
	// RollbackDetect names the member, which exits if it cannot continue with correct data.
	RollbackDetect Rollback = "detect"
	// RollbackRecover also brings the member up to date. No member serves clients before its database is verified.
	RollbackRecover Rollback = "recover"
	// RollbackOff leaves everything to etcd.
	RollbackOff Rollback = "off"
)

// rejoin is the remedy that works for every kind of bad data directory.
const rejoin = "remove this member with 'etcdctl member remove', move its data directory away, and add it again with 'etcdctl member add'"

// configureRollback sets the fields of t.Config that concern rollbacks.
func configureRollback(t *raftdv.Transport, mode Rollback, cfg config.ServerConfig) {
	c := &t.Config
	switch mode {
	case RollbackOff:
		c.Rollback = raftdv.RollbackOff
		return
	case RollbackRecover:
		c.Rollback = raftdv.RollbackRecover
	}
	c.PeersFile, c.Position = filepath.Join(cfg.MemberDir(), peersFile), positionOf(t.Raft)
	c.Fatal = func(err error) {
		exit(t, cfg, err.Error()+". To repair it, "+rejoin+
			". If the directory is an older copy of this member's own, you can instead run all members with --dv-rollback=recover")
	}
	c.KnownAs = knownAs(t.Raft, t.ID, cfg.ForceNewCluster)
	c.Copied = func(url string) {
		const text = "another process runs as this member, and this one has a copy of its data directory: stop one of them"
		fields := []zap.Field{zap.String("answers-at", url), zap.Strings("this-one-at", t.URLs.StringSlice())}
		if mode == RollbackRecover {
			exit(t, cfg, text, fields...)
		}
		t.Logger.Warn(text, fields...)
	}
}

// exit ends the process with one message and status 1. It does not use the transport's ErrorC, because etcd would then ask for the
// data directory to be deleted and exit with status 0.
func exit(t *raftdv.Transport, cfg config.ServerConfig, message string, fields ...zap.Field) {
	lg := t.Logger.WithOptions(zap.AddStacktrace(zapcore.InvalidLevel))
	lg.Fatal(message, append(fields, zap.String("local-member-id", t.ID.String()), zap.String("data-dir", cfg.DataDir))...)
}
