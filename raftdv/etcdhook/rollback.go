package etcdhook

import (
	"context"
	"path/filepath"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"go.etcd.io/etcd/server/v3/config"

	"github.com/raftdv/dv/internal/etcd/compat"
	"github.com/raftdv/dv/internal/etcd/dbcheck"
	"github.com/raftdv/dv/internal/transport"
)

// Rollback selects what happens to a member whose data directory was rolled back or restored. See
// [transport.RollbackMode].
type Rollback string

const (
	// RollbackDetect reports the member, which exits if raft would panic or a majority agrees on other data.
	RollbackDetect Rollback = "detect"
	// RollbackRecover also brings the member up to date. No member serves clients before its database is verified.
	RollbackRecover Rollback = "recover"
	// RollbackOff disables the detection of disk rollbacks.
	RollbackOff Rollback = "off"
)

// unverifiedFile exists in the member's directory until a restored or diverged database has been
// verified.
const unverifiedFile = "dv-unverified"

// rejoinAdvice is the remedy that works for every kind of bad data directory.
const rejoinAdvice = "save this member's data directory by moving it to a safe place, " +
	"because it may hold writes that no other member has; " +
	"then remove the member with 'etcdctl member remove', and add it again with 'etcdctl member add'"

// configureRollback sets the fields of t.Config that concern disk rollbacks.
func configureRollback(t *compat.Transport, mode Rollback, cfg config.ServerConfig) {
	c := &t.Config
	switch mode {
	case RollbackOff:
		c.Rollback = transport.RollbackOff
		return
	case RollbackRecover:
		c.Rollback = transport.RollbackRecover
	}
	c.PeerPositionsFile, c.LogPosition = filepath.Join(cfg.MemberDir(), peersFile), positionOf(t.Raft)
	c.OnFatal = func(err error) {
		exit(t, cfg, err.Error()+". To repair it, "+rejoinAdvice+
			". If the directory is an older copy of this member's own, you can instead run all members with --dv-rollback=recover")
	}
	if server, ok := t.Raft.(Database); ok {
		c.StateHandler = dbcheck.New(dbcheck.Config{
			Logger:        t.Logger.With(zap.Stringer("local-member-id", t.ID)),
			Path:          transport.StatePath,
			SuspectFile:   filepath.Join(cfg.MemberDir(), unverifiedFile),
			Strict:        mode == RollbackRecover,
			Forced:        cfg.ForceNewCluster,
			RolledBack:    t.RolledBack,
			SetUnverified: t.SetUnverified,
			SetDifference: t.SetDatabaseDifference,
			Diverged: func(evidence string) {
				exit(t, cfg, "this member's database does not belong to the cluster's log: "+evidence+
					". It was restored or rolled back, and a majority of the voters agrees on other data"+
					". To repair it, "+rejoinAdvice+
					". To restore the whole cluster, stop all members, save their data directories, "+
					"and restore each from the same snapshot")
			},
		}, server)
	}
	c.KnownURLs = knownURLs(t.Raft, t.ID, cfg.ForceNewCluster)
	c.OnDuplicate = func(url string) {
		const text = "another process is running with this member's ID, and this process was started from a copy of its data directory: stop one of them"
		fields := []zap.Field{zap.String("answers-at", url), zap.Strings("this-one-at", t.URLs.StringSlice())}
		if mode == RollbackRecover {
			exit(t, cfg, text, fields...)
		}
		t.Logger.Warn(text, fields...)
	}
}

// DatabaseServer lists the methods of etcd's server that are needed to compare its database with
// those of its peers.
type DatabaseServer = dbcheck.Server

// Database is the interface that the patched etcd server implements for [CheckDatabase].
type Database interface {
	DatabaseServer
	// PeerTransport returns the transport that New returned.
	PeerTransport() any
}

// checkerOf returns the database checker of the transport tr, or nil if it has none.
func checkerOf(tr any) *dbcheck.Checker {
	t, ok := tr.(*compat.Transport)
	if !ok {
		return nil
	}
	c, _ := t.Config.StateHandler.(*dbcheck.Checker)
	return c
}

// CheckDatabase compares the member's database with those of its peers, and exits the process if
// the member was restored or rolled back and a majority agrees on other data. The patched server runs
// it in a separate goroutine at startup.
func CheckDatabase(ctx context.Context, server Database) {
	if c := checkerOf(server.PeerTransport()); c != nil {
		c.Run(ctx)
	}
}

// AwaitDatabase is called by the patched server before it serves clients. It waits for
// CheckDatabase if the database must be verified first, and returns false if the server stops
// during the wait.
func AwaitDatabase(tr any) bool {
	c := checkerOf(tr)
	return c == nil || c.Ready()
}

// exit logs one message and exits with status 1. It does not use the transport's ErrorC, because
// etcd would then ask for the data directory to be deleted and exit with status 0.
func exit(t *compat.Transport, cfg config.ServerConfig, message string, fields ...zap.Field) {
	lg := t.Logger.WithOptions(zap.AddStacktrace(zapcore.InvalidLevel))
	lg.Fatal(message, append(fields, zap.String("local-member-id", t.ID.String()), zap.String("data-dir", cfg.DataDir))...)
}
