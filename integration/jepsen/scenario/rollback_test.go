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
