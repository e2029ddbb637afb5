//go:build long

package scenario

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/jepsen"
	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/integration/rig/journal"
)

var (
	rounds      = flag.Int("rounds", 1, "number of rounds of the test that rolls back disks under load")
	resultsFile = flag.String("results", "", "file in which the test that rolls back disks under load records passed rounds, so that it can resume")
)

// rollbacks lists the ways in which a member's disk is rolled back, so that it loses data. Each
// leaves the member stopped.
var rollbacks = []struct {
	name  string
	apply func(context.Context, *loadedCluster, *cluster.Member) error
}{
	{"an old copy is restored", func(ctx context.Context, s *loadedCluster, m *cluster.Member) error {
		return restoreOldCopy(ctx, m, func() error { return s.awaitWrites(ctx, time.Second) })
	}},
	{"the machine is rolled back", func(ctx context.Context, s *loadedCluster, m *cluster.Member) error {
		return rollBackRunning(ctx, m, func() error { return s.awaitWrites(ctx, time.Second) })
	}},
	{"the last writes are lost", func(ctx context.Context, _ *loadedCluster, m *cluster.Member) error {
		// The member applies the entries that it missed during the copy in one batch, possibly before it has reported
		// them to its peers. The second wait ensures that it has reported some progress.
		return rollBackRunning(ctx, m, func() error { return errors.Join(awaitApplied(ctx, m, 10), awaitApplied(ctx, m, 10)) })
	}},
	{"the data directory is deleted", func(_ context.Context, _ *loadedCluster, m *cluster.Member) error {
		m.Kill()
		return m.Empty()
	}},
}

// rollBackRunning copies the data directory of a running member, calls advance, kills the member and restores the copy.
func rollBackRunning(ctx context.Context, m *cluster.Member, advance func() error) error {
	backup, err := fault.CopyDataDir(ctx, m)
	if err != nil {
		return err
	}
	return errors.Join(advance(), backup.Restore(m), backup.Remove())
}

// awaitApplied waits until m has applied n more entries.
func awaitApplied(ctx context.Context, m *cluster.Member, n uint64) error {
	first, err := m.Status(ctx)
	for now := first; err == nil && now.RaftAppliedIndex < first.RaftAppliedIndex+n; {
		now, err = m.Status(ctx)
	}
	return err
}

// No acknowledged write is lost and the history is linearizable (invariant T1) while disks are
// rolled back. In each round, every kind of rollback hits a random member, and another member is
// killed during the recovery.
func TestDiskRollbacksUnderLoadLoseNoAcknowledgedWrite(t *testing.T) {
	dv := build(t, cluster.EtcdDV)
	results, passed := openResults(t, dv)
	for ; passed < *rounds && !t.Failed(); passed++ {
		t.Run(fmt.Sprint(passed+1), func(t *testing.T) {
			s := startEarlyCommit(t, cluster.Config{Binary: dv, Env: recoverEnv}, time.Second)
			var names []string
			for _, i := range rand.Perm(len(rollbacks)) {
				rollback, members := rollbacks[i], s.cluster.Members()
				rand.Shuffle(len(members), func(i, j int) { members[i], members[j] = members[j], members[i] })
				s.step(members[0].Name+": "+rollback.name, func(ctx context.Context) error {
					if err := rollback.apply(ctx, s, members[0]); err != nil {
						return err
					}
					return s.recoverDespiteCrash(ctx, members[0], members[1], members[2])
				})
				names = append(names, rollback.name)
			}
			if s.finishEarlyCommit(); !t.Failed() {
				must(t, results.Add(names))
			}
		})
	}
}

// openResults opens the file of -results, if any, and returns the number of rounds that the binary dv has passed.
func openResults(t *testing.T, dv string) (results *journal.Journal, passed int) {
	if *resultsFile == "" {
		return nil, 0
	}
	binary, err := jepsen.NewBinary(dv)
	must(t, err)
	results, err = journal.Open(*resultsFile, binary.SHA256, func(line []byte) error {
		if string(line) != fmt.Sprintf("%q\n", binary.SHA256) {
			return errors.New("the results are from a different etcd-dv: delete the file or name another")
		}
		return nil
	}, func([]byte) error {
		passed++
		return nil
	})
	must(t, err)
	t.Cleanup(func() { results.Close() })
	return results, passed
}

// recoverDespiteCrash starts m, whose disk was rolled back, and kills and restarts victim within
// the next two seconds. It requires that m catches up, and that both m and witness report the disk
// rollback.
func (s *loadedCluster) recoverDespiteCrash(ctx context.Context, m, victim, witness *cluster.Member) error {
	if err := m.Start(); err != nil {
		return err
	}
	time.Sleep(rand.N(time.Second))
	victim.Kill()
	time.Sleep(rand.N(time.Second))
	if err := victim.Restart(ctx); err != nil {
		return err
	}
	took, err := awaitCatchUp(ctx, s.cluster, m)
	if err != nil {
		return err
	}
	s.Logf("%s caught up after %v; %s was killed meanwhile", m.Name, took, victim.Name)
	return errors.Join(checkRollbackReported(ctx, m, witness), checkRollbackReported(ctx, m, m))
}

// A cluster that is restored from a snapshot, or reduced to one member with --force-new-cluster, starts as it does
// with stock etcd.
func TestRestoredClusterReportsNoDiskRollback(t *testing.T) {
	dv := build(t, cluster.EtcdDV)
	ctx, cancel := context.WithTimeout(t.Context(), 2*stepTimeout)
	defer cancel()
	c, err := cluster.New(ctx, cluster.Config{Binary: dv})
	must(t, err)
	t.Cleanup(c.Close)
	startHealthy := func(phase string, members ...*cluster.Member) {
		t.Helper()
		for _, m := range members {
			must(t, m.Start())
		}
		for _, m := range members {
			if err := errors.Join(m.WaitReady(ctx), write(ctx, m, 3)); err != nil {
				t.Fatalf("%s: %v", phase, err)
			}
			if states, err := m.States(ctx); err != nil || len(states) != 1 {
				t.Errorf("%s: %s reports %d transports, want 1: %v", phase, m.Name, len(states), err)
			} else if len(states[0].Rollbacks) > 0 {
				t.Errorf("%s: %s reports disk rollbacks: %+v", phase, m.Name, states[0].Rollbacks)
			}
		}
	}

	first := c.Members()[0]
	must(t, write(ctx, first, 50))
	backup, err := fault.SaveSnapshot(ctx, c, first)
	must(t, err, write(ctx, first, 50))
	stopAll(c)
	for _, m := range c.Members() {
		must(t, backup.Restore(m))
	}
	startHealthy("after the restore", c.Members()...)

	stopAll(c)
	c.SetArgs([]string{"--force-new-cluster"})
	startHealthy("with --force-new-cluster", first)

	first.Stop()
	c.SetArgs(nil)
	startHealthy("after the next restart", first)
}
