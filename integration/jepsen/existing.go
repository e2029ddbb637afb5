package jepsen

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/raftdv/dv/integration/jepsen/history"
	"github.com/raftdv/dv/integration/jepsen/workload"
	"github.com/raftdv/dv/integration/rig/existing"
	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/integration/rig/task"
	"github.com/raftdv/dv/integration/rig/timeline"
)

// MaxExistingRate bounds Config.Rate on an existing cluster, so that its database grows little between two
// measurements.
const MaxExistingRate = 1000

// Existing describes a cluster that the test did not start. It holds no credentials.
type Existing struct {
	Servers []existing.Server `json:"servers"`
	// Voters is the number of the cluster's voters, including those that have no element in Servers.
	Voters int `json:"voters"`
	// Prefix is the prefix of all keys that the test has written.
	Prefix string `json:"prefix"`
	// Shared means that the cluster may have other users. Its members are then not compared, because that
	// makes each read its whole database, and the nemeses spare a majority.
	Shared bool `json:"shared,omitempty"`
	// Faults is the path of the file of fault commands, or empty if the test injects no faults.
	Faults string `json:"faults,omitempty"`
}

// UseExisting completes t.Existing with the description of the cluster c.
func (t *Test) UseExisting(c *existing.Cluster) {
	t.Transport = c.Kind()
	t.OthersCompact = true

	t.Existing.Voters = c.Voters
	t.Existing.Prefix = c.Prefix
	for _, m := range c.Members {
		t.Existing.Servers = append(t.Existing.Servers, m.Server)
	}
}

func (e *Existing) validate(t *Test) error {
	hasFaults := len(t.Nemeses) > 0 || t.Scenario != nil
	switch {
	case t.Rate > MaxExistingRate:
		return fmt.Errorf("invalid --rate=%v: use at most %d with --endpoints", t.Rate, MaxExistingRate)
	case hasFaults && e.Faults == "":
		return errors.New("faults on an existing cluster need commands: pass a file such as ssh.yaml with --faults, " +
			"or inject faults yourself while the test runs")
	case !hasFaults && e.Faults != "":
		return errors.New("--faults only says how to inject faults: select some with --nemesis or --scenario")
	case hasFaults && t.Members < minMembers:
		return fmt.Errorf("faults need %d or more voters: list all in --endpoints", minMembers)
	case t.Scenario != nil:
		s := t.Scenario
		return errors.Join(timeline.CheckFirstLeader(s.FirstLeader, t.Members), s.Timeline.Validate(t.Members, t.TimeLimit))
	case hasFaults:
		return t.validateInterval()
	}
	return nil
}

// comparesMembers reports whether the test compares the members' hashes at its end.
func (e *Existing) comparesMembers() bool { return !e.Shared && len(e.Servers) > 1 }

// args returns the arguments that select the cluster, without the credentials.
func (e *Existing) args() string {
	var endpoints []string
	for _, s := range e.Servers {
		endpoints = append(endpoints, s.Endpoint)
	}

	args := "--endpoints " + shellQuote(strings.Join(endpoints, ","))
	if e.Shared {
		args += " --shared"
	}
	if e.Faults != "" {
		args += " --faults " + shellQuote(e.Faults)
	}
	return args
}

// An existingRun holds the state of a running test of an existing cluster.
type existingRun struct {
	disturber // has no scene if the test has no faults
	cluster   *existing.Cluster
	clients   []workload.Client
}

// RunExisting runs the test in dir against c, and writes its history and its log there. The argument control
// is nil if the test has no faults. RunExisting does not close c.
// Misbehavior of the cluster is recorded in the history, and is no error.
func RunExisting(
	ctx context.Context, dir string, c *existing.Cluster, control *existing.Control, out io.Writer,
) (err error) {
	r := &existingRun{cluster: c}
	r.disturber = disturber{recorder: new(recorder), leader: r.awaitLeader, inspect: func() {}}
	if control != nil {
		r.scene = nemesis.ExistingScene(c, control)
	}
	for _, m := range c.Members {
		r.clients = append(r.clients, workload.Client{Client: m.Client, Member: m.Name})
	}
	if r.test, err = ReadTest(dir); err != nil {
		return err
	}

	log, err := os.Create(filepath.Join(dir, runLogFile))
	if err != nil {
		return err
	}
	defer log.Close()
	file, err := os.Create(filepath.Join(dir, HistoryFile))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()

	r.log = io.MultiWriter(log, out)
	revision, err := r.awaitMembers(ctx)
	if err != nil {
		return err
	}

	r.history = history.NewWriter(file)
	r.run(ctx, revision)
	return errors.Join(r.history.Err(), ctx.Err())
}

func (r *existingRun) run(ctx context.Context, firstRevision int64) {
	load := workload.New(r.test.Config, r.history, func(i int) workload.Client { return r.clients[i] })
	load.FirstRevision = firstRevision
	load.Prefix = r.cluster.Prefix

	fmt.Fprintf(r.log, "The clients write below %s for %v.\n", r.cluster.Prefix, r.test.TimeLimit)
	if r.scene == nil {
		fmt.Fprintln(r.log, "You can inject faults now. Repair them before the end.")
	}

	stop := make(chan struct{})
	var clients sync.WaitGroup
	clients.Go(func() { load.Run(ctx, stop) })
	early := r.awaitEnd(ctx)
	close(stop)

	r.record(opFinish, "", func(*history.Value) error { return early })
	clients.Wait()

	if r.test.Existing.comparesMembers() && ctx.Err() == nil {
		r.record(opCompare, "", func(v *history.Value) (err error) {
			// The last revisions are not compared, because another test may be running.
			v.Digests, err = digestsOf(ctx, r.clients, false)
			return err
		})
	}
}

// awaitEnd waits until the time limit is over and all members have had time to recover from the
// faults. It returns early with an error if a fault fails, or a database is too full for further writes.
func (r *existingRun) awaitEnd(ctx context.Context) error {
	ctx, end := context.WithCancel(ctx)
	defer end()

	var full error
	stop := task.Start(ctx, func(ctx context.Context) {
		full = r.cluster.AwaitFull(ctx)
		end()
	})

	err := r.disturb(ctx)
	if err == nil {
		// If a member does not recover, the checkers miss its final reads.
		_, _ = r.awaitMembers(ctx)
	}
	stop()
	return cmp.Or(full, err)
}

// awaitMembers waits until every member has served a linearizable read, and returns the last one's revision.
func (r *existingRun) awaitMembers(ctx context.Context) (revision int64, err error) {
	for _, c := range r.clients {
		told := false
		err := retry(ctx, recoverTimeout, func(attempt context.Context) error {
			resp, err := c.Get(attempt, workload.Probe)
			if err == nil {
				revision = resp.Header.Revision
			} else if !told && ctx.Err() == nil {
				told = true
				fmt.Fprintf(r.log, "Waiting up to %v for %s: %v\n", recoverTimeout, c.Member, err)
			}
			return err
		})
		if err != nil {
			return 0, fmt.Errorf("read through %s: %w", c.Member, err)
		}
	}
	return revision, nil
}

// checkExisting returns the results of the checkers that a test of an existing cluster has in addition to
// those of the workloads.
func (r *Results) checkExisting(t *Test, ops []*history.Op) []workload.Result {
	duration := workload.Result{Checker: "duration"}
	isFinish := func(op *history.Op) bool { return op.Process == history.Nemesis && op.F == opFinish }
	i := slices.IndexFunc(ops, isFinish)
	if i < 0 {
		duration.MarkUnknown("the test was interrupted")
	} else {
		finish := ops[i]
		duration.Note = fmt.Sprintf("%v of %v", finish.Begin.Round(time.Second), t.TimeLimit)
		if finish.Type != history.OK {
			duration.MarkUnknown("the clients stopped early: %s", finish.Error)
		} else if finish.Begin < t.TimeLimit {
			duration.MarkUnknown("the test was interrupted")
		}
	}

	var results []workload.Result
	if t.Existing.comparesMembers() {
		results = append(results, checkReplicas(ops))
	}
	if t.Existing.Faults != "" {
		withoutFinish := history.Filter(ops, func(op *history.Op) bool { return !isFinish(op) })
		faults := r.checkFaults(t, withoutFinish)
		if n := countUnchecked(r.Faults); n > 0 {
			faults.Note += fmt.Sprintf("; the effect of %d was not checked", n)
		}
		results = append(results, faults)
	}
	return append(results, duration)
}
