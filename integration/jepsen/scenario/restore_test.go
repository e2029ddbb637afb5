//go:build e2e

package scenario

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/internal/dev/poll"
)

// Messages that members log when they exit or continue after a restore.
const (
	logRolledBack = "this member was rolled back"
	logDiverged   = "this member's database does not belong to the cluster's log"
	logVerified   = "verified that the database belongs to the cluster's log"
	logDiffers    = "this member's database differs from a peer's"
	logRestored   = "this is the first start after a restore"
	logServing    = "ready to serve client requests"
)

// A restoreCluster is a cluster whose data directories a test replaces. Its methods fail the test
// on an error.
type restoreCluster struct {
	*testing.T
	ctx context.Context
	c   *cluster.Cluster
	// leader was the leader after startup, and a and b were its followers.
	leader, a, b *cluster.Member
	ids          map[*cluster.Member]uint64
}

func newRestoreCluster(t *testing.T, args ...string) *restoreCluster {
	t.Helper()
	dv := build(t, cluster.EtcdDV)
	ctx, cancel := context.WithTimeout(t.Context(), 2*stepTimeout)
	t.Cleanup(cancel)
	s := &restoreCluster{T: t, ctx: ctx, ids: map[*cluster.Member]uint64{}}
	var err error
	s.c, err = cluster.New(ctx, cluster.Config{Binary: dv, Args: args})
	s.must(err)
	t.Cleanup(s.c.Close)
	s.leader, err = s.c.Leader(ctx)
	s.must(err)
	for _, m := range s.c.Members() {
		status, err := m.Status(ctx)
		s.must(err)
		s.ids[m] = status.Header.MemberId
		if m != s.leader {
			s.a, s.b = s.b, m
		}
		s.awaitLog(m, logVerified)
	}
	s.must(write(ctx, s.leader, 20))
	return s
}

func (s *restoreCluster) must(errs ...error) {
	s.Helper()
	must(s.T, errs...)
}

// backup saves a snapshot of the leader, and then makes some more writes.
func (s *restoreCluster) backup() *fault.Backup {
	s.Helper()
	backup, err := fault.SaveSnapshot(s.ctx, s.c, s.leader)
	s.must(err, write(s.ctx, s.leader, 5))
	return backup
}

// restore kills m and replaces its data directory with the backup.
func (s *restoreCluster) restore(m *cluster.Member, backup *fault.Backup) {
	s.Helper()
	s.must(backup.Restore(m))
}

// start truncates the log files of the members and starts them.
func (s *restoreCluster) start(members ...*cluster.Member) {
	s.Helper()
	for _, m := range members {
		s.must(os.Truncate(m.LogPath(), 0), m.Start())
	}
}

func (s *restoreCluster) logged(m *cluster.Member, text string) bool {
	s.Helper()
	log, err := os.ReadFile(m.LogPath())
	s.must(err)
	return bytes.Contains(log, []byte(text))
}

func (s *restoreCluster) await(m *cluster.Member, what string, ok func() bool) {
	s.Helper()
	if !poll.Within(poll.Timeout, ok) {
		s.Fatalf("%s: timed out waiting for %s\n%s", m.Name, what, m.LogTail())
	}
}

func (s *restoreCluster) awaitLog(m *cluster.Member, text string) {
	s.Helper()
	s.await(m, text, func() bool { return s.logged(m, text) })
}

// requireExit waits until m has exited. It requires exit status 1, one of the messages in the log,
// and no panic.
func (s *restoreCluster) requireExit(m *cluster.Member, messages ...string) {
	s.Helper()
	s.await(m, "the member to exit", func() bool { return m.Pid() == 0 })
	explained := false
	for _, text := range messages {
		explained = explained || s.logged(m, text)
	}
	if err := m.WaitReady(s.ctx); !explained || s.logged(m, "panic") || !strings.Contains(fmt.Sprint(err), "exit status 1") {
		s.Fatalf("%s did not exit with status 1 and one of the messages %q: %v", m.Name, messages, err)
	}
}

// requireExitBeforeServing is like requireExit, and also requires that m never served clients.
func (s *restoreCluster) requireExitBeforeServing(m *cluster.Member, messages ...string) {
	s.Helper()
	if s.requireExit(m, messages...); s.logged(m, logServing) {
		s.Errorf("%s served clients before it exited", m.Name)
	}
}

// requireAgreement requires that the members have verified their databases, accept a write, and
// then return the same data.
func (s *restoreCluster) requireAgreement(members ...*cluster.Member) {
	s.Helper()
	for _, m := range members {
		s.must(m.WaitReady(s.ctx))
		s.awaitLog(m, logVerified)
	}
	s.await(members[0], "a write to succeed", func() bool { // A proposal is lost if the leader has just exited.
		ctx, cancel := context.WithTimeout(s.ctx, 2*time.Second)
		defer cancel()
		return write(ctx, members[0], 1) == nil
	})
	answers := map[string]bool{}
	for _, m := range members {
		cli, err := m.Client()
		s.must(err)
		r, err := cli.Get(s.ctx, "", clientv3.WithPrefix())
		s.must(err, cli.Close())
		answers[fmt.Sprint(r.Header.Revision, r.Kvs)] = true
	}
	if len(answers) != 1 {
		s.Errorf("the members have diverged: %v", answers)
	}
}

func TestFollowerRestoredFromOldSnapshotExits(t *testing.T) {
	s := newRestoreCluster(t)
	s.restore(s.a, s.backup())
	s.start(s.a)
	s.requireExitBeforeServing(s.a, logRolledBack, logDiverged)
	s.awaitLog(s.leader, fmt.Sprintf("member %x was rolled back from index", s.ids[s.a]))
	s.requireAgreement(s.leader, s.b)
}

// A new leader does not know how long the member's log used to be, so raft does not panic. Stock
// etcd would silently diverge.
func TestRestoredFormerLeaderExitsAtEveryStart(t *testing.T) {
	s := newRestoreCluster(t)
	db := s.backup()
	s.must(s.c.MoveLeader(s.ctx, s.a), write(s.ctx, s.leader, 1))
	s.restore(s.leader, db)
	s.must(s.c.MoveLeader(s.ctx, s.b))
	for _, isFirst := range []bool{true, false} {
		s.start(s.leader)
		s.requireExitBeforeServing(s.leader, logDiverged)
		if got := s.logged(s.leader, logRestored); got != isFirst {
			t.Errorf("the start counts as the first after the restore: %v, want %v", got, isFirst)
		}
	}
	s.requireAgreement(s.a, s.b)
}

func TestTwoRestoredMembersDoNotOutvoteTheThird(t *testing.T) {
	s := newRestoreCluster(t)
	db := s.backup()
	s.leader.Stop()
	s.restore(s.a, db)
	s.restore(s.b, db)
	s.start(s.leader, s.a)
	s.await(s.a, "the member to exit or to be reported as rolled back", func() bool {
		return s.a.Pid() == 0 || s.logged(s.a, "was rolled back from index")
	})
	s.start(s.b)
	s.await(s.a, "a restored member to report the difference", func() bool {
		return s.logged(s.a, logDiffers) || s.logged(s.b, logDiffers)
	})
	if s.logged(s.a, logDiverged) || s.logged(s.b, logDiverged) {
		s.Error("a restored member exited although no majority agrees on other data")
	}
	if s.leader.Pid() == 0 || s.logged(s.a, logVerified) || s.logged(s.b, logVerified) {
		s.Errorf("the intact member exited, or a restored member passed verification:\n%s", s.leader.LogTail())
	}
}

func TestMemberWithDataFromBeforeClusterRestoreReportsDifference(t *testing.T) {
	s := newRestoreCluster(t)
	db := s.backup()
	s.leader.Kill()
	s.restore(s.a, db)
	s.restore(s.b, db)
	s.start(s.a, s.b)
	s.requireAgreement(s.a, s.b)
	s.start(s.leader)
	s.awaitLog(s.leader, logDiffers)
	if s.logged(s.leader, logDiverged) || s.logged(s.leader, logVerified) {
		s.Errorf("the only member with the latest writes exited or passed verification:\n%s", s.leader.LogTail())
	}
}

func TestMemberRestoredFromAnotherSnapshotExits(t *testing.T) {
	s := newRestoreCluster(t)
	older, newer := s.backup(), s.backup()
	s.restore(s.leader, older)
	s.restore(s.a, newer)
	s.restore(s.b, newer)
	s.start(s.leader, s.a, s.b)
	s.requireExitBeforeServing(s.leader, logDiverged)
	s.requireAgreement(s.a, s.b)
}

// The leader's snapshot replaces the restored database, so there is no reason to exit.
func TestRestoredMemberKeepsRunningIfLeaderSendsSnapshot(t *testing.T) {
	s := newRestoreCluster(t, "--snapshot-count=10", "--snapshot-catchup-entries=10")
	s.restore(s.a, s.backup())
	s.must(write(s.ctx, s.leader, 120), s.c.MoveLeader(s.ctx, s.b))
	s.start(s.a)
	s.requireAgreement(s.a, s.b, s.leader)
}

func TestMemberRestoredFromBackupExitsWhenPeersRunStockEtcd(t *testing.T) {
	stock := build(t, cluster.Etcd)
	s := newRestoreCluster(t)
	db := s.backup()
	for _, m := range []*cluster.Member{s.b, s.leader} {
		m.Stop()
		m.SetBinary(stock)
		s.must(m.Restart(s.ctx))
	}
	s.must(s.c.MoveLeader(s.ctx, s.b))
	s.restore(s.a, db)
	s.must(s.c.MoveLeader(s.ctx, s.leader))
	s.start(s.a)
	s.requireExit(s.a, logDiverged)
}

// Two of three virtual machines are rolled back to snapshots of different ages, and the third host
// is down. It may be the only one with the last writes.
func TestRolledBackMajorityServesWhenTheThirdVoterReturns(t *testing.T) {
	s := newRestoreCluster(t)
	s.a.Stop()
	older, err := fault.CopyDataDir(s.ctx, s.a)
	s.must(err, s.a.Restart(s.ctx), write(s.ctx, s.a, 20), s.c.MoveLeader(s.ctx, s.b), write(s.ctx, s.a, 5))
	s.b.Stop() // On shutdown, member s.b persists the log position that member s.a had reached.
	s.a.Kill()
	s.leader.Kill()
	s.must(older.Restore(s.a))
	s.start(s.a, s.b)
	s.awaitLog(s.a, "withholds its vote")
	s.start(s.leader)
	s.requireAgreement(s.a, s.b)
	s.must(checkRollbackReported(s.ctx, s.a, s.a), checkRollbackReported(s.ctx, s.a, s.b))
}

func TestMemberStartsWithDamagedTransportFiles(t *testing.T) {
	s := newRestoreCluster(t, "--dv-revision-index=on")
	for name, damage := range map[string]func(file string) error{
		"empty":      func(file string) error { return os.WriteFile(file, nil, 0o600) },
		"garbage":    func(file string) error { return os.WriteFile(file, []byte("garbage"), 0o600) },
		"unreadable": func(file string) error { return os.MkdirAll(filepath.Join(file, "x"), 0o700) },
		"unwritable": func(file string) error { return os.MkdirAll(filepath.Join(file+".tmp", "x"), 0o700) },
	} {
		s.Log(name)
		s.a.Stop()
		for _, file := range []string{"dv-incarnation", "dv-view", "dv-peers", "dv-evidence", "dv-unverified", "dv-unfit", "dv-revisions"} {
			file = filepath.Join(s.a.DataDir(), "member", file)
			s.must(os.RemoveAll(file), os.RemoveAll(file+".tmp"), damage(file))
		}
		s.start(s.a)
		s.requireAgreement(s.a, s.b, s.leader)
	}
}
