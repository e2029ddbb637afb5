//go:build e2e

package scenario

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/raftdv/dv/integration/jepsen"
	"github.com/raftdv/dv/integration/jepsen/history"
	"github.com/raftdv/dv/integration/jepsen/workload"
	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/dev/poll"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	clusterSize = 3
	// stepTimeout bounds one step of a scenario, including the recovery from it.
	stepTimeout = time.Minute
	// checkTimeout bounds one run of the checkers.
	checkTimeout = 5 * time.Minute
)

// build returns the path of a server binary.
func build(t *testing.T, p cluster.Program) string {
	t.Helper()
	binary, err := cluster.Build(t.Context(), p)
	if err != nil {
		t.Fatal(err)
	}
	return binary
}

// A loadedCluster is a cluster with Jepsen clients. Its methods fail the test on an error.
type loadedCluster struct {
	*testing.T
	cluster *cluster.Cluster
	config  workload.Config
	// rest is how long the clients keep running after each step.
	rest time.Duration

	file     *os.File // the history
	history  *history.Writer
	load     *workload.Load
	stopLoad func() // stops the clients and waits for their final reads
	steps    []jepsen.Outcome
}

// startLoaded starts a cluster, and clients that connect to its first activeMembers members.
func startLoaded(t *testing.T, cfg cluster.Config, activeMembers int, rest time.Duration) *loadedCluster {
	t.Helper()
	s := &loadedCluster{T: t, rest: rest, config: workload.Config{
		Workloads: workload.ChangeLogWorkloads(), ChangeLogs: true, Rate: 200, Concurrency: 6, OpsPerKey: 200,
		Members: clusterSize, ActiveMembers: activeMembers, Seed: rand.Uint64(),
	}}
	dir, err := os.MkdirTemp("", "raftdv-scenario-")
	must(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the history and the members' logs and data are in %s", dir)
			return
		}
		os.RemoveAll(dir)
	})
	cfg.Dir, cfg.Size = dir, clusterSize
	s.cluster, err = cluster.New(t.Context(), cfg)
	must(t, err)
	t.Cleanup(func() {
		if t.Failed() { // Close would delete the members' directories.
			stopAll(s.cluster)
			return
		}
		s.cluster.Close()
	})

	var clients []workload.Client
	for _, m := range s.cluster.Members() {
		client, err := m.Client()
		must(t, err)
		t.Cleanup(func() { client.Close() })
		clients = append(clients, workload.Client{Client: client, Member: m.Name})
	}
	s.file, err = os.Create(filepath.Join(dir, "history.jsonl"))
	must(t, err)
	t.Cleanup(func() { s.file.Close() })
	s.history = history.NewWriter(s.file)
	s.load = workload.New(s.config, s.history, func(i int) workload.Client { return clients[i] })

	var running sync.WaitGroup
	stop := make(chan struct{})
	running.Go(func() { s.load.Run(t.Context(), stop) })
	s.stopLoad = sync.OnceFunc(func() {
		close(stop)
		running.Wait()
	})
	t.Cleanup(s.stopLoad)
	return s
}

// step calls do, and then requires that writes are acknowledged again.
func (s *loadedCluster) step(name string, do func(context.Context) error) {
	s.Helper()
	ctx, cancel := context.WithTimeout(s.Context(), stepTimeout)
	defer cancel()
	begin := s.history.Now()
	err := do(ctx)
	if err == nil {
		err = s.awaitWrites(ctx, s.rest)
	}
	if err != nil {
		s.Fatalf("%s: %v", name, err)
	}
	s.steps = append(s.steps, jepsen.Outcome{Fault: name, Begin: begin, Recovered: s.history.Now()})
}

// awaitWrites lets the clients run for at least d, and until at least one more write has been acknowledged.
func (s *loadedCluster) awaitWrites(ctx context.Context, d time.Duration) error {
	before := s.load.Writes()
	time.Sleep(d)
	return poll.Retry(ctx, func() error {
		if s.load.Writes() == before {
			return errors.New("no write was acknowledged before the deadline")
		}
		return nil
	})
}

// finish stops the clients and the members, requires that the history is valid, and returns the history.
func (s *loadedCluster) finish() []*history.Op {
	s.Helper()
	s.stopLoad()
	stopAll(s.cluster)
	_, err := s.file.Seek(0, io.SeekStart)
	must(s.T, err, s.history.Err())
	ops, err := history.Read(s.file)
	must(s.T, err)

	results := jepsen.Results{Faults: s.steps}
	results.MeasureGaps(ops)
	for _, step := range results.Faults {
		s.Logf("%-45s longest time without a write: %v", step.Fault, step.Gap.Round(time.Millisecond))
	}
	s.Logf("%d operations, %d acknowledged writes", len(ops), s.load.Writes())
	for _, r := range s.check(ops) {
		if r.Verdict != workload.Valid {
			s.Errorf("checker %s: verdict %v, want valid: %s %+v", r.Checker, r.Verdict, r.UnknownReason, r.Anomalies)
		}
	}
	return ops
}

func (s *loadedCluster) check(ops []*history.Op) []workload.Result {
	ctx, cancel := context.WithTimeout(s.Context(), checkTimeout)
	defer cancel()
	return workload.Check(ctx, s.config, ops)
}

// must fails the test if any of the errors is not nil.
func must(t *testing.T, errs ...error) {
	t.Helper()
	for _, err := range errs {
		if err != nil {
			t.Fatal(err)
		}
	}
}

func stopAll(c *cluster.Cluster) {
	for _, m := range c.Members() {
		m.Stop()
	}
}

// write makes n writes through m. It must not be used on a loadedCluster, because the writes are not in the history.
func write(ctx context.Context, m *cluster.Member, n int) error {
	client, err := m.Client()
	if err != nil {
		return err
	}
	defer client.Close()
	for range n {
		if _, err := client.Put(ctx, "more", "x"); err != nil {
			return fmt.Errorf("write through %s: %w", m.Name, err)
		}
	}
	return nil
}
