//go:build e2e

package scenario

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/internal/dev/poll"
)

// maxCatchUp is how long a rolled-back member may take from the start of its transport until it has caught up.
const maxCatchUp = 2 * time.Second

// recoverEnv enables recovery from disk rollbacks (--dv-rollback=recover) through the environment,
// because stock etcd tolerates an unknown variable.
var recoverEnv = map[string]string{"ETCD_DV_ROLLBACK": "recover"}

// startRecovering starts a cluster whose members recover from disk rollbacks
// (--dv-rollback=recover).
func startRecovering(t *testing.T, dv string) *cluster.Cluster {
	t.Helper()
	c, err := cluster.New(t.Context(), cluster.Config{Binary: dv, Env: recoverEnv})
	must(t, err)
	t.Cleanup(c.Close)
	return c
}

// restoreOldCopy stops m, copies its data directory, restarts m and calls advance. It then stops m again and restores
// the copy.
func restoreOldCopy(ctx context.Context, m *cluster.Member, advance func() error) error {
	m.Stop()
	backup, err := fault.CopyDataDir(ctx, m)
	if err != nil {
		return err
	}
	err = errors.Join(m.Restart(ctx), advance())
	m.Stop()
	return errors.Join(err, backup.Restore(m), backup.Remove())
}

// A follower's data directory is replaced by an older copy while the leader keeps running. Stock etcd would panic at
// every start.
func TestRolledBackFollowerCatchesUp(t *testing.T) {
	dv := build(t, cluster.EtcdDV)
	ctx, cancel := context.WithTimeout(t.Context(), stepTimeout)
	defer cancel()
	var took []time.Duration
	for range 3 { // Each sample needs a new cluster, because leaders limit how often they transfer leadership.
		c := startRecovering(t, dv)
		leader, err := c.Leader(ctx)
		must(t, err)
		m := otherThan(c, leader)
		must(t, restoreOldCopy(ctx, m, func() error { return write(ctx, leader, 100) }), m.Start())
		d, err := awaitCatchUp(ctx, c, m)
		must(t, err)
		took = append(took, d)
		for _, reporter := range c.Members() {
			if err := checkRollbackReported(ctx, m, reporter); err != nil {
				t.Error(err)
			}
		}
		c.Close()
	}
	t.Logf("times from the start of the transport until the follower had caught up: %v", took)
	slices.Sort(took)
	if median := took[len(took)/2]; median > maxCatchUp {
		t.Errorf("median time to catch up = %v, want at most %v", median, maxCatchUp)
	}
}

// A rolled-back follower can only catch up under a new leader, but a leader that runs stock etcd
// does not transfer leadership on its own. The follower must keep running and log the command that
// resolves the situation.
func TestRolledBackFollowerOfStockLeaderLogsRemedy(t *testing.T) {
	dv, stock := build(t, cluster.EtcdDV), build(t, cluster.Etcd)
	c := startRecovering(t, dv)
	ctx, cancel := context.WithTimeout(t.Context(), stepTimeout)
	defer cancel()
	leader, m, next := c.Members()[0], c.Members()[1], c.Members()[2]
	leader.Stop()
	leader.SetBinary(stock)
	must(t, leader.Restart(ctx), c.MoveLeader(ctx, leader))
	must(t, restoreOldCopy(ctx, m, func() error { return write(ctx, leader, 100) }), m.Start())
	poll.Until(t, m.Name+" logs the remedy", func() bool {
		if m.Pid() == 0 {
			t.Fatalf("%s exited:\n%s", m.Name, m.LogTail())
		}
		text, err := os.ReadFile(m.LogPath())
		must(t, err)
		return bytes.Contains(text, []byte("run etcdctl move-leader"))
	})
	must(t, c.MoveLeader(ctx, next))
	_, err := awaitCatchUp(ctx, c, m)
	must(t, err, checkRollbackReported(ctx, m, next))
}

// The restored copy predates the moment at which the current leader joined the cluster.
func TestRolledBackFollowerCatchesUpWithUnknownLeader(t *testing.T) {
	c := startRecovering(t, build(t, cluster.EtcdDV))
	ctx, cancel := context.WithTimeout(t.Context(), 2*stepTimeout)
	defer cancel()
	m := c.Members()[0]
	err := restoreOldCopy(ctx, m, func() error {
		leader, err := c.Add(ctx)
		if err != nil {
			return err
		}
		return errors.Join(c.MoveLeader(ctx, leader), write(ctx, m, 100))
	})
	must(t, err, m.Start())
	took, err := awaitCatchUp(ctx, c, m)
	must(t, err)
	t.Logf("caught up after %v", took)
}

// A process that starts on a copy of a running member's data exits, and logs the address of the original.
func TestCloneOfRunningMemberExits(t *testing.T) {
	dv := build(t, cluster.EtcdDV)
	c := startRecovering(t, dv)
	ctx, cancel := context.WithTimeout(t.Context(), stepTimeout)
	defer cancel()
	m := c.Members()[0]
	m.Stop()
	clone, err := fault.CopyDataDir(ctx, m)
	const writes = 20 // made after the copy
	must(t, err, m.Restart(ctx), write(ctx, m, writes))
	killed := make(chan struct{})
	time.AfterFunc(rand.N(200*time.Millisecond), func() { // Another member crashes at about the time the clone starts.
		defer close(killed)
		c.Members()[1+rand.IntN(2)].Kill()
	})
	const listen, advertise = "http://127.0.0.1:0", "http://127.0.0.1:1"
	out, err := exec.CommandContext(ctx, dv, "--dv-rollback=recover", "--name="+m.Name, "--data-dir="+clone.Path,
		"--listen-peer-urls="+listen, "--listen-client-urls="+listen, "--initial-advertise-peer-urls="+advertise,
		"--advertise-client-urls="+advertise, "--initial-cluster="+m.Name+"="+advertise).CombinedOutput()
	if want := `"answers-at":"` + m.PeerURL + `","this-one-at":["` + advertise; ctx.Err() != nil || !bytes.Contains(out, []byte(want)) {
		t.Errorf("the clone exited with %v, and its output does not contain %s:\n%s", err, want, out)
	}
	<-killed
	client, err := m.Client()
	must(t, err, m.WaitReady(ctx))
	defer client.Close()
	if r, err := client.Get(ctx, "more", clientv3.WithSerializable()); err != nil || len(r.Kvs) != 1 || r.Kvs[0].Version != writes {
		t.Errorf("Get() at the original member = %v, %v; want version %d", r, err, writes)
	}
}

// awaitCatchUp waits until the restarted member m has applied as much as the leader. It returns the time since the
// start of m's transport.
func awaitCatchUp(ctx context.Context, c *cluster.Cluster, m *cluster.Member) (time.Duration, error) {
	if err := m.WaitReady(ctx); err != nil {
		return 0, err
	}
	for {
		leader, err := c.Leader(ctx)
		if err != nil {
			return 0, fmt.Errorf("%s has not caught up: %w", m.Name, err)
		}
		target, err := leader.Status(ctx)
		if err != nil {
			continue // The leader has just exited.
		}
		status, err := m.Status(ctx)
		if err != nil {
			return 0, err
		}
		if status.RaftAppliedIndex >= target.RaftAppliedIndex {
			now := time.Now()
			states, err := m.States(ctx)
			if err != nil || len(states) == 0 {
				return 0, fmt.Errorf("%s does not report the state of its raftdv transport: %v", m.Name, err)
			}
			return now.Sub(states[0].Started), nil
		}
	}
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
