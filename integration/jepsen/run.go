package jepsen

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/raftdv/dv/integration/jepsen/history"
	"github.com/raftdv/dv/integration/jepsen/workload"
	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/integration/rig/task"
)

const (
	// recoverTimeout bounds how long a healthy cluster may take to serve a read through every
	// member.
	recoverTimeout = time.Minute
	// maxWarmUp bounds how long a new cluster stays idle before the test begins, which is otherwise
	// Test.Interval. The warm-up is needed because members that have just started are slower to
	// suspect their peers.
	maxWarmUp = 3 * time.Second
)

// The operations that the nemesis records in a history.
const (
	opStart = "start" // injects a fault
	opHeal  = "heal"
	opRead  = "read" // reads through every member
	opCrash = "crash"
	// A schedule has neither of these two.
	opEffect = "effect" // observes the effect of a fault
	opFinish = "finish" // ends a timeline, or the test of an existing cluster
	// opCompare hashes the data of every member.
	opCompare = "compare"
)

// A run holds the state of a running test.
type run struct {
	lab
	faults disturber
	*recorder
	load *workload.Load
}

// A recorder adds the operations of the nemesis to a history, and logs the notable ones.
type recorder struct {
	history *history.Writer
	log     io.Writer
}

// RunInNamespace runs the test in dir and writes its history. It must be called by the child
// process that [Run] starts. Misbehavior of the cluster is recorded in the history and is not
// returned as an error.
func RunInNamespace(ctx context.Context, dir string, log io.Writer) (err error) {
	tmp, err := setUpNamespace()
	if err != nil {
		return err
	}
	r := &run{lab: lab{dir: dir}, recorder: &recorder{log: log}}
	if r.test, err = ReadTest(dir); err != nil {
		return err
	}
	file, err := os.Create(filepath.Join(dir, HistoryFile))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.close(), file.Close()) }()
	if err := r.open(ctx, tmp); err != nil {
		return err
	}
	watch := "raftdv dashboard --endpoints " + strings.Join(r.Endpoints(), ",")
	if r.test.Availability {
		watch += " --user " + authUser + ":" + authPassword
	}
	fmt.Fprintln(log, "to watch the cluster, run:", watch)
	if err := retry(ctx, recoverTimeout, r.readFromAll); err != nil { // Wait until all clients are connected.
		return err
	}
	r.faults = disturber{
		recorder: r.recorder,
		test:     r.test,
		scene:    nemesis.NewScene(r.Site),
		leader:   r.leader,
		inspect:  r.recordCrashes,
		read:     r.readFrom,
	}
	defer r.faults.scene.Close()
	if err := r.warmUp(ctx); err != nil {
		return err
	}
	if r.test.checksOrder() {
		finish := r.watchOrder(ctx)
		defer func() { err = errors.Join(err, finish()) }()
	}
	r.history = history.NewWriter(file)
	stop := make(chan struct{})
	var clients sync.WaitGroup
	r.load = workload.New(r.test.Config, r.history, r.client)
	r.load.Roaming = r.roaming
	clients.Go(func() { r.load.Run(ctx, stop) })
	switch {
	case r.test.Pair != nil:
		clients.Go(func() { r.load.RenewLate(ctx, stop) })
		err = r.runPair(ctx)
	case r.test.Scenario != nil:
		r.play(ctx)
	case r.runSchedule(ctx):
		task.Sleep(ctx, r.test.TimeLimit-r.history.Now())
	}
	close(stop)
	clients.Wait()
	r.recordCrashes()
	r.compare(ctx, "")
	return errors.Join(err, r.history.Err(), ctx.Err())
}

func (r *run) warmUp(ctx context.Context) error {
	duration := min(r.test.Interval, maxWarmUp)
	if s := r.test.Scenario; s != nil {
		// This anticipates the transfer of nemesis.Play, so that it does not disturb the clients.
		if err := r.faults.scene.MoveLeader(ctx, s.FirstLeader); err != nil {
			return err
		}
		r.SetLoss(s.Loss)
		duration = s.WarmUp
	}
	task.Sleep(ctx, duration)
	return nil
}

// play plays the scenario's timeline, and lets the cluster recover on links that lose no packets.
func (r *run) play(ctx context.Context) {
	err := r.faults.play(ctx)
	r.record(opFinish, "", func(*history.Value) error { return err })

	r.SetLoss(0)
	r.awaitRecovery(ctx, "")
}

// runSchedule injects the faults of the schedule in order. It returns false as soon as the cluster
// fails to recover or ctx is done.
func (r *run) runSchedule(ctx context.Context) bool {
	for i, f := range r.test.Schedule {
		if !task.Sleep(ctx, f.At-r.history.Now()) {
			return false
		}
		r.recordCrashes()
		if !r.inject(ctx, &f, i+1) || !r.compare(ctx, f.Name()) {
			return false
		}
	}
	return true
}

// inject injects one fault and heals it. It reports whether the cluster has recovered.
func (r *run) inject(ctx context.Context, f *Fault, number int) bool {
	if r.test.Availability {
		if cohort, err := r.startCohort(ctx, number); err != nil {
			fmt.Fprintf(r.log, "%7.2f s  availability is not measured: %v\n", r.history.Now().Seconds(), err)
		} else {
			defer cohort.Finish(ctx)
		}
	}
	r.faults.inject(ctx, f, number)
	return r.awaitRecovery(ctx, f.Name())
}

// awaitRecovery reports whether every member serves reads again after a fault has been healed.
func (r *run) awaitRecovery(ctx context.Context, fault string) bool {
	if ctx.Err() != nil {
		return false // A member that the fault has stopped may still be down, which is no crash.
	}
	r.updateRoaming()
	r.recordCrashes()
	return r.record(opRead, fault, func(v *history.Value) (err error) {
		if err = retry(ctx, recoverTimeout, r.readFromAll); err == nil {
			v.Observed = "every member serves reads"
			_, v.Term, err = r.leader(ctx)
		}
		return err
	})
}

// startCohort starts the group of clients that measures availability during the next fault.
func (r *run) startCohort(ctx context.Context, number int) (cohort *workload.Cohort, err error) {
	cfg := workload.CohortConfig{
		Number:     number,
		User:       authUser,
		Password:   authPassword,
		SessionTTL: r.test.sessionTTL(),
		Deadline:   workload.PatientDeadline,
	}
	for _, m := range r.Members() {
		home := workload.Endpoint{Member: m.Name, URL: m.ClientURL}
		cfg.Endpoints = append(cfg.Endpoints, home)
		cfg.Applications = append(cfg.Applications, workload.OrdinaryClients(home, sharedSessions)...)
	}

	err = retry(ctx, recoverTimeout, func(context.Context) (err error) {
		// The clients are used after this retried call returns and its context ends, so pass the
		// outer context.
		cohort, err = r.load.StartCohort(ctx, cfg)
		return err
	})
	return cohort, err
}

// compare records the digests of all members after a fault, or at the end of the test if fault is
// empty. After a fault it replaces a member that has diverged from the majority, so that later
// faults start from a healthy cluster. It reports whether the test can continue.
func (r *run) compare(ctx context.Context, fault string) bool {
	var digests []history.Digest
	r.record(opCompare, fault, func(v *history.Value) (err error) {
		digests, err = digestsOf(ctx, r.clients(), fault == "")
		v.Digests = digests
		return err
	})
	diverged := outliers(digests)
	if len(diverged) != 1 || fault == "" {
		return len(diverged) == 0
	}
	return r.record(opHeal, fault, func(v *history.Value) error {
		v.Observed = digests[diverged[0]].Member + " has diverged, and was replaced"
		defer r.updateRoaming()
		return r.Replace(ctx, r.Hosts[diverged[0]])
	})
}

// record calls do and records it in the history as an operation of the nemesis. It reports whether
// the operation succeeded.
func (r *recorder) record(name, fault string, do func(*history.Value) error) bool {
	return r.recordValue(name, history.Value{Fault: fault}, do)
}

// recordValue is like record, and takes the value of the invocation.
func (r *recorder) recordValue(name string, value history.Value, do func(*history.Value) error) bool {
	op := history.Op{Process: history.Nemesis, F: name, Value: value}
	r.history.Do(&op, func() history.Type {
		v := op.Value
		if err := do(&v); err != nil {
			op.Error = err.Error()
			op.Value.Victims = v.Victims
			return history.Info
		}
		op.Value = v
		return history.OK
	})

	// Print the times that the report shows: a fault lasts from the start of its injection to the end of its healing.
	at := op.End
	if name == opStart {
		at = op.Begin
	}
	if name == opStart || name == opEffect || name == opHeal || op.Type != history.OK {
		fmt.Fprintf(r.log, "%7.2f s  %s\n", at.Seconds(), &op)
	}
	return op.Type == history.OK
}

// readFromAll performs a linearizable read through every member.
func (r *run) readFromAll(ctx context.Context) (err error) {
	for host := 0; host < len(r.clients()) && err == nil; host++ {
		err = r.readFrom(ctx, host)
	}
	return err
}

func (r *run) readFrom(ctx context.Context, host int) error {
	c := r.clients()[host]
	if c.Client == nil {
		return fmt.Errorf("host %d has no running etcd member to read from", host+1)
	}
	if _, err := c.Get(ctx, "nemesis"); err != nil {
		return fmt.Errorf("read through %s: %w", c.Member, err)
	}
	return nil
}

// recordCrashes records every member that has exited unexpectedly, and restarts it.
func (r *run) recordCrashes() {
	for _, m := range r.faults.scene.Crashed() {
		op := history.Op{Process: history.Nemesis, F: opCrash, Member: m.Name}
		r.history.Do(&op, func() history.Type {
			if err := m.Start(); err != nil {
				op.Error = err.Error()
			}
			return history.OK
		})
		fmt.Fprintf(r.log, "%7.2f s  %s exited unexpectedly and was restarted\n", op.Begin.Seconds(), m.Name)
	}
}
