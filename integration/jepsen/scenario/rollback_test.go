//go:build e2e

package scenario

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/internal/dev/poll"
)

// rollBack leaves the follower m stopped, with a copy of its data directory that lacks writes which m has
// acknowledged.
func (s *restoreCluster) rollBack(m *cluster.Member) {
	s.Helper()
	m.Stop()
	backup, err := fault.CopyDataDir(s.ctx, m)
	s.must(err, m.Restart(s.ctx), write(s.ctx, m, 100))

	m.Stop()
	s.restore(m, backup)
}

// The leader relies on the lost entries, so stock etcd would panic.
func TestRolledBackFollowerExits(t *testing.T) {
	s := newRestoreCluster(t)
	s.rollBack(s.a)
	s.start(s.a)

	s.requireExit(s.a, logRolledBack)
	s.awaitLog(s.leader, fmt.Sprintf("member %x was rolled back from index", s.ids[s.a]))
	s.requireAgreement(s.leader, s.b)
}

func TestRolledBackFollowerOfStockLeaderExits(t *testing.T) {
	stock := build(t, cluster.Etcd)
	s := newRestoreCluster(t)
	s.leader.Stop()
	s.leader.SetBinary(stock)
	s.must(s.leader.Restart(s.ctx), s.c.MoveLeader(s.ctx, s.leader))

	s.rollBack(s.a)
	s.start(s.a)
	s.requireExit(s.a, logRolledBack)
}

func TestRolledBackFollowerOfNewLeaderIsReportedAndCatchesUp(t *testing.T) {
	s := newRestoreCluster(t)
	s.rollBack(s.a)
	s.must(s.c.MoveLeader(s.ctx, s.b))
	s.start(s.a)

	s.requireAgreement(s.a, s.b, s.leader)
	for _, reporter := range s.c.Members() {
		poll.NoError(t, "the rollback is reported", func() error { return checkRollbackReported(s.ctx, s.a, reporter) })
	}
}

// forgetWrite lets the leader and a acknowledge the key "kept" while b is down. It then kills both, and starts b,
// and a from an old copy of its directory. It returns when a has withheld its vote twice, once after a restart.
func (s *restoreCluster) forgetWrite() {
	s.Helper()
	s.a.Stop()
	backup, err := fault.CopyDataDir(s.ctx, s.a)
	s.must(err, s.a.Restart(s.ctx), write(s.ctx, s.a, 20))

	// A new connection brings b the position of a, which b saves when it stops.
	s.b.Stop()
	s.must(s.b.Restart(s.ctx))
	s.requireAgreement(s.b, s.a, s.leader)
	s.b.Stop()

	cli, err := s.leader.Client()
	s.must(err)
	_, err = cli.Put(s.ctx, "kept", "yes")
	s.must(err, cli.Close())

	s.leader.Kill()
	s.restore(s.a, backup)
	s.start(s.b)
	for range 2 {
		s.a.Kill()
		s.start(s.a)
		s.awaitLog(s.a, fmt.Sprintf("withholds its vote until a candidate is known to have all entries of member %x.",
			s.ids[s.leader]))
	}
	if s.logged(s.a, "became leader") || s.logged(s.b, "became leader") {
		s.Fatal("a member that lacks an acknowledged write was elected")
	}
}

func TestAcknowledgedWriteSurvivesTheRollbackOfOneOfItsTwoHolders(t *testing.T) {
	t.Run("etcd-dv", func(t *testing.T) { testSurvivingHolder(t, build(t, cluster.EtcdDV)) })
	t.Run("stock", func(t *testing.T) { testSurvivingHolder(t, build(t, cluster.Etcd)) })
}

// testSurvivingHolder starts the only member that still has the write with the given binary.
func testSurvivingHolder(t *testing.T, binary string) {
	s := newRestoreCluster(t)
	s.forgetWrite()
	s.leader.SetBinary(binary)
	s.start(s.leader)
	s.requireAgreement(s.b, s.a)

	cli, err := s.b.Client()
	s.must(err)
	r, err := cli.Get(s.ctx, "kept")
	s.must(err, cli.Close())
	if r.Count != 1 {
		t.Error("the acknowledged write has vanished")
	}
	s.awaitLog(s.a, "after its disk rollback")
}

// This follows the advice of the rolled-back member.
func TestClusterGoesOnAfterTheLossOfTheAwaitedVoter(t *testing.T) {
	s := newRestoreCluster(t)
	s.forgetWrite()

	s.a.Kill()
	s.c.SetArgs([]string{"--dv-disable=rollback-detection"})
	s.start(s.a)
	s.must(s.a.WaitReady(s.ctx), s.b.WaitReady(s.ctx))

	cli, err := s.b.Client()
	s.must(err)
	defer cli.Close()
	poll.NoError(t, "the lost voter is removed", func() error {
		_, err := cli.MemberRemove(s.ctx, s.ids[s.leader])
		return err
	})

	s.a.Stop()
	s.c.SetArgs(nil)
	s.start(s.a)
	s.requireAgreement(s.a, s.b)
}

func TestClusterStartsAfterAllMembersWereRolledBackDifferently(t *testing.T) {
	s := newRestoreCluster(t)
	backups := map[*cluster.Member]*fault.Backup{}
	for _, m := range s.c.Members() {
		m.Stop()
		backup, err := fault.CopyDataDir(s.ctx, m)
		s.must(err, m.Restart(s.ctx))
		backups[m] = backup
		s.requireAgreement(s.c.Members()...)
	}

	for _, m := range s.c.Members() {
		m.Kill()
	}
	for m, backup := range backups {
		s.restore(m, backup)
	}
	s.start(s.c.Members()...)

	s.requireAgreement(s.c.Members()...)
	s.awaitLog(s.c.Members()[0], "was rolled back from")
}

// Only the member that was not rolled back knows of the removal, and it needs the vote of one of the others.
func TestRolledBackMembersDoNotWaitForAVoterThatWasRemovedSince(t *testing.T) {
	s := newRestoreCluster(t)
	fourth, err := s.c.Add(s.ctx)
	s.must(err)

	backups := map[*cluster.Member]*fault.Backup{}
	for _, m := range []*cluster.Member{s.a, s.b} {
		s.must(write(s.ctx, m, 1))
		m.Stop()
		backups[m], err = fault.CopyDataDir(s.ctx, m)
		s.must(err, m.Restart(s.ctx))
	}
	s.must(s.c.Remove(s.ctx, fourth), s.c.MoveLeader(s.ctx, s.leader), write(s.ctx, s.a, 20), write(s.ctx, s.b, 20))

	for m, backup := range backups {
		s.restore(m, backup)
	}
	s.leader.Stop()
	s.start(s.leader, s.a, s.b)

	s.requireAgreement(s.leader, s.a, s.b)
	s.must(checkRollbackReported(s.ctx, s.a, s.a), checkRollbackReported(s.ctx, s.b, s.b))
}

func TestCloneOfRunningMemberLogsAddressOfOriginal(t *testing.T) {
	s := newRestoreCluster(t)
	s.a.Stop()
	data, err := fault.CopyDataDir(s.ctx, s.a)
	s.must(err, s.a.Restart(s.ctx), write(s.ctx, s.a, 20))

	const listen, advertise = "http://127.0.0.1:0", "http://127.0.0.1:1"
	logPath := filepath.Join(t.TempDir(), "clone.log")
	clone := exec.CommandContext(s.ctx, build(t, cluster.EtcdDV),
		"--name="+s.a.Name, "--data-dir="+data.Path, "--log-outputs="+logPath,
		"--listen-peer-urls="+listen, "--listen-client-urls="+listen, "--initial-advertise-peer-urls="+advertise,
		"--advertise-client-urls="+advertise, "--initial-cluster="+s.a.Name+"="+advertise)
	s.must(clone.Start())
	t.Cleanup(func() { _ = clone.Wait() }) // The end of the context kills the process.

	want := `"answers-at":"` + s.a.PeerURL + `","this-one-at":["` + advertise
	poll.Until(t, "the clone logs "+want, func() bool {
		log, err := os.ReadFile(logPath)
		return err == nil && bytes.Contains(log, []byte(want))
	})
	s.requireAgreement(s.a, s.b, s.leader)
}

// checkRollbackReported returns an error unless reporter has recorded a rollback of m's disk since
// m was last started.
func checkRollbackReported(ctx context.Context, m, reporter *cluster.Member) error {
	own, err := m.States(ctx)
	if err != nil {
		return err
	}
	reported, err := reporter.States(ctx)
	if err != nil {
		return err
	}
	for _, r := range reported[0].Rollbacks {
		if r.Member == own[0].Member && r.Time.After(own[0].Started) {
			return nil
		}
	}
	return fmt.Errorf("%s does not report the disk rollback of %s: %+v", reporter.Name, m.Name, reported[0].Rollbacks)
}
