package demo

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/ledger"
	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/task"
)

const (
	// maxRecovery is how long measureFailover waits for the first acknowledged write after the kill.
	maxRecovery = time.Minute
	// afterRecovery is how long the sequential clients keep running after that write.
	afterRecovery = 100 * time.Millisecond
	// patientTimeout bounds the writes that notice the recovery if the disk is too slow for any probe to succeed.
	patientTimeout = time.Second
)

// showFailover kills the leader of etcd-dv.
func (r *run) showFailover(ctx context.Context) error {
	r.say("Failover: kill -9 of the leader (%d real members on this machine)", r.cfg.Members)
	dv, err := r.start(ctx, cluster.Config{Binary: r.cfg.Binary, Args: r.cfg.Args})
	if err != nil {
		return err
	}
	defer dv.Close()

	name := strings.Join(append([]string{"etcd-dv"}, r.cfg.Args...), " ")
	return r.failOver(ctx, name, dv, 0)
}

// showStock repeats the failover on a cluster of stock etcd.
func (r *run) showStock(ctx context.Context) error {
	if r.cfg.Stock == "" {
		r.detail("There is no stock etcd to compare with (make stock builds one).")
		return nil
	}

	stock, err := r.start(ctx, cluster.Config{Binary: r.cfg.Stock})
	if err != nil {
		return err
	}
	defer stock.Close()
	if err := r.failOver(ctx, "stock etcd", stock, 0); err != nil {
		return err
	}

	r.detail("Stock etcd has its default timers here. Shorter ones make its failover about ten times as fast.")
	r.detail("A kill is the best case for etcd-dv, which takes longer to notice a leader that hangs.")
	return nil
}

// failOver kills the leader of s, restarts it under load after the pause, and checks that no write is lost.
func (r *run) failOver(ctx context.Context, name string, s *system, pause time.Duration) error {
	result, err := measureFailover(ctx, s.Cluster, s.acked, r.cfg.Deadline)
	if err != nil {
		return err
	}
	next, err := s.Leader(ctx)
	if err != nil {
		return err
	}
	r.detail("%-11s next write after %d ms (%s replaced %s)",
		name, result.firstWrite.Milliseconds(), next.Name, result.killed.Name)
	r.detail("%-11s %v", "", result.requests)

	task.Sleep(ctx, pause)
	if err := writeDuring(ctx, s.Cluster, s.acked, result.killed.Restart); err != nil {
		return err
	}
	if err := s.verify(ctx); err != nil {
		return err
	}
	r.detail("%-11s %d acknowledged writes, none lost", "", s.acked.Writes())
	return s.AwaitChosenFabric(ctx)
}

// writeDuring lets the writers write to the cluster while f runs.
func writeDuring(ctx context.Context, c *cluster.Cluster, l *ledger.Ledger, f func(context.Context) error) error {
	cli, err := c.Client()
	if err != nil {
		return err
	}
	defer cli.Close()

	running := load.Writers(writers, []clientv3.KV{cli}, load.DefaultDeadline, l).Start(ctx, nil)
	defer running.Finish()
	return f(ctx)
}

// writeFor lets the writers write to the cluster for the duration d.
func writeFor(ctx context.Context, c *cluster.Cluster, l *ledger.Ledger, d time.Duration) error {
	return writeDuring(ctx, c, l, func(ctx context.Context) error {
		task.Sleep(ctx, d)
		return context.Cause(ctx)
	})
}

// A recovery describes how clients of the surviving members experienced the death of the leader.
type recovery struct {
	killed *cluster.Member
	// firstWrite is the time from the kill until a write that began after it was acknowledged.
	firstWrite time.Duration
	// requests summarizes the requests of the sequential clients.
	requests load.Requests
}

// measureFailover kills the cluster's leader and measures the recovery.
// The deadline applies to the requests of the sequential clients.
func measureFailover(
	ctx context.Context, c *cluster.Cluster, l *ledger.Ledger, deadline time.Duration,
) (recovery, error) {
	leader, err := c.Leader(ctx)
	if err != nil {
		return recovery{}, err
	}
	st, err := leader.Status(ctx)
	if err != nil {
		return recovery{}, err
	}

	var survivors []clientv3.KV
	for _, m := range c.Members() {
		if m == leader {
			continue
		}
		cli, err := m.Client()
		if err != nil {
			return recovery{}, err
		}
		defer cli.Close()
		survivors = append(survivors, cli)
	}
	sequential := load.StartSequential(ctx, survivors, deadline, l)

	// The probes start first, because the cluster may recover before Kill returns.
	first := load.NewFirstWrite(time.Now(), st.RaftTerm)
	probes := load.StartProbes(ctx, survivors, load.ProbeTimeout, l, first)
	patient := load.Writers(len(survivors), survivors, patientTimeout, l).Start(ctx, first.Observe)
	leader.Kill()

	first.Await(ctx, maxRecovery)
	probes.Finish()
	patient.Finish()
	task.Sleep(ctx, afterRecovery)

	took, ok := first.Took()
	if !ok {
		err = fmt.Errorf("no write was acknowledged within %v of killing the leader", maxRecovery)
	}
	r := recovery{killed: leader, firstWrite: took, requests: sequential.Finish()}
	return r, errors.Join(err, context.Cause(ctx))
}
