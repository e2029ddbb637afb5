package hooks

import (
	"path/filepath"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"github.com/raftdv/dv/internal/etcd/datacheck"
)

// unverifiedFile exists in the member's directory until a restored or diverged database has been
// verified.
const unverifiedFile = "dv-unverified"

// rejoinAdvice is the remedy that works for every kind of bad data directory.
const rejoinAdvice = "save this member's data directory by moving it to a safe place, " +
	"because it may hold writes that no other member has; " +
	"then remove the member with 'etcdctl member remove', and add it again with 'etcdctl member add'"

// startRules returns the settings by which the data check detects a database that does not belong to the
// log, or nil if no member must wait for the comparison or exit.
func (m *Member) startRules() *datacheck.StartConfig {
	if !m.settings.Engine.RollbackDetection {
		return nil
	}
	return &datacheck.StartConfig{
		SuspectFile: filepath.Join(m.cfg.MemberDir(), unverifiedFile),
		Diverged:    m.exitDiverged,
	}
}

func (m *Member) exitRolledBack(err error) {
	m.exit(err.Error() + ". Keep the data directory, and rule out the leader first. " +
		"It is faulty if the index that it names exceeds its own raft index in 'etcdctl endpoint status': " +
		"then stop the leader, and start this member again. If this member was rolled back, " + rejoinAdvice)
}

func (m *Member) exitDiverged(why datacheck.Divergence) {
	const (
		fault      = "this member's database does not belong to the cluster's log: "
		restoreAll = "stop all members, save their data directories, and restore each from the same snapshot"
	)
	if why == datacheck.RestoredAlone {
		m.exit(fault + "only this member was restored from the snapshot, and a majority of the voters has started empty" +
			". They serve an empty store, so do not replace this member. Instead, " + restoreAll)
		return
	}

	m.exit(fault + "it was restored or rolled back, and a majority of the voters agrees on other data" +
		". If their data is right, " + rejoinAdvice + ". To restore the whole cluster, " + restoreAll)
}

func (m *Member) reportDuplicate(url string) {
	const text = "another process is running with this member's ID, " +
		"and this process was started from a copy of its data directory: stop one of them"
	m.cfg.Logger.Warn(text, zap.String("answers-at", url), zap.Strings("this-one-at", m.cfg.PeerURLs.StringSlice()))
}

// exit logs one message and exits with status 1. It does not use the transport's ErrorC, because
// etcd would then ask for the data directory to be deleted and exit with status 0.
func (m *Member) exit(message string) {
	// A stack trace would make the exit look like a crash.
	m.cfg.Logger.WithOptions(zap.AddStacktrace(zapcore.InvalidLevel)).Fatal(message,
		zap.Stringer("local-member-id", m.server.MemberID()),
		zap.String("data-dir", m.cfg.DataDir))
}
