package pairs

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/raftdv/dv/integration/jepsen"
	"github.com/raftdv/dv/integration/jepsen/history"
	"github.com/raftdv/dv/integration/jepsen/workload"
	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/nemesis"
)

const (
	// warmUp is the least time from the start of the cluster to the event. A member of etcd-dv is slow
	// to suspect its peers for its first three seconds.
	warmUp = 3500 * time.Millisecond
	// leadTime is how long the clients are measured under the condition before the event.
	leadTime = time.Second
	// No lease is granted within grantPause of the moment at which a member stops applying entries.
	grantPause = 250 * time.Millisecond
	// aftermath is how long the condition holds after the event has begun. A session that is no longer
	// renewed is lost within that time, since clientv3 checks its deadlines once per second.
	aftermath = sessionTTL + 1500*time.Millisecond
	// checkTimeout bounds the checkers of the history.
	checkTimeout = time.Minute

	// The workloads are light, so that they do not become a condition themselves.
	workloadRate = 50
	opsPerKey    = 100
)

// A run exposes one cluster to a condition and an event.
type run struct {
	spec runSpec
	lab  lab
	log  *log.Logger

	applications []*application
	standing     []*nemesis.Injection // the faults of the condition
	crashes      workload.Result
	result       Result
}

// RunInNamespace performs the run that is described in dir, and writes its result there. It must be
// called by the command [Matrix.Inside]. See [nemesis.Scene] for loadGenerator.
func RunInNamespace(ctx context.Context, dir string, loadGenerator []string, out io.Writer) (err error) {
	tmp, err := jepsen.SetUpNamespace()
	if err != nil {
		return err
	}
	r := &run{
		lab:     lab{dir: dir, loadGenerator: loadGenerator},
		log:     log.New(out, "", log.Lmicroseconds|log.LUTC),
		crashes: workload.Result{Checker: "crashes"},
	}
	if err := jepsen.ReadJSON(filepath.Join(dir, specFile), &r.spec); err != nil {
		return err
	}

	defer func() { err = errors.Join(err, r.close()) }()
	r.log.Printf("starting %s for %v", r.spec.Binary, r.spec.Cell)
	if err := r.lab.open(ctx, &r.spec, tmp); err != nil {
		r.noteProblem(err)
	} else {
		r.noteProblem(r.perform(ctx))
		r.checkCrashes()
		r.result.Checkers = append(r.result.Checkers, r.crashes)
	}

	if ctx.Err() != nil {
		return ctx.Err()
	}
	r.log.Print("done")
	return jepsen.WriteJSON(filepath.Join(dir, resultFile), &r.result)
}

// perform runs the workloads around the measurement, and then checks safety.
func (r *run) perform(ctx context.Context) error {
	if r.spec.condition().early {
		if err := r.startCondition(ctx); err != nil {
			return err
		}
	}
	_, firstTerm, err := r.lab.leader(ctx)
	if err != nil {
		return err
	}

	file, err := os.Create(filepath.Join(r.lab.dir, historyFile))
	if err != nil {
		return err
	}
	defer file.Close()
	writer := history.NewWriter(file)
	r.log.Print("the history begins")

	cfg := workload.Config{
		Workloads:   []string{"register", "append", "set"},
		Rate:        workloadRate,
		Concurrency: 2 * r.spec.Members,
		Members:     r.spec.Members,
		OpsPerKey:   opsPerKey,
		Seed:        r.spec.Seed,
	}
	clients := workload.New(cfg, writer, r.lab.client)
	stop := make(chan struct{})
	var workloads sync.WaitGroup
	workloads.Go(func() { clients.Run(ctx, stop) })
	workloads.Go(func() { clients.RenewLate(ctx, stop) })

	r.noteProblem(r.measure(ctx, clients))
	r.endCondition(ctx)
	r.result.Clients = finish(r.applications)
	r.log.Print("the clients have finished")
	close(stop)
	workloads.Wait()

	r.inspectMembers(ctx, firstTerm)
	return errors.Join(writer.Err(), r.checkHistory(ctx, cfg, file))
}

// measure starts the applications and the condition, injects the event, and waits for its aftermath.
func (r *run) measure(ctx context.Context, clients *workload.Load) error {
	event := r.spec.event()
	earliest := time.Now().Add(max(warmUp, event.minUptime, r.spec.condition().minUptime))
	if err := r.startApplications(ctx); err != nil {
		return err
	}

	load.Sleep(ctx, time.Until(earliest)-leadTime-grantPause)
	resume := func() {}
	if r.spec.condition().blocksApply {
		// A member whose apply loop blocks in a grant holds the lessor's lock, so its raft loop blocks too
		// at the next election. If chance decided that, the rounds would not test the same thing.
		resume = clients.SuspendGrants()
	}
	load.Sleep(ctx, grantPause)
	if !r.spec.condition().early {
		if err := r.startCondition(ctx); err != nil {
			return err
		}
	}
	time.AfterFunc(grantPause, resume)

	window := aftermath + event.extraTime
	for _, a := range r.applications {
		a.sendRequests(ctx, leadTime+window)
	}
	lastRequest := time.Now().Add(leadTime + window)
	load.Sleep(ctx, leadTime)

	if event.fault == nemesis.None {
		load.Sleep(ctx, window)
		return nil
	}

	scene, err := r.lab.currentScene(ctx)
	if err != nil {
		return err
	}
	if time.Until(lastRequest) < requestDeadline {
		return errors.New("the leader was found too late to measure the event: use a less busy machine")
	}

	end := time.Now().Add(window)
	err = r.injectEvent(ctx, scene)
	load.Sleep(ctx, time.Until(end))
	return err
}

// startApplications starts two clients at each running member. One knows only that member, as a
// Kubernetes API server does, and the other knows all endpoints. If members drain, both know all.
func (r *run) startApplications(ctx context.Context) error {
	scene, err := r.lab.currentScene(ctx)
	if err != nil {
		return err
	}

	var starting errgroup.Group
	start := func(h nemesis.Host, kind string, sessions int, endpoints ...string) {
		if r.spec.Roaming && len(endpoints) == 1 {
			kind += ", then all endpoints"
			endpoints = r.lab.Endpoints()
		}

		a, err := newApplication(h.Member.Name+", "+kind, h.Member)
		if err != nil {
			starting.Go(func() error { return err })
			return
		}
		r.applications = append(r.applications, a)
		starting.Go(func() error {
			defer a.client.SetEndpoints(endpoints...)
			return a.openSessions(ctx, sessions)
		})
	}

	for _, h := range scene.Hosts {
		if h.Member.Pid() == 0 {
			continue
		}
		start(h, "one endpoint", sessionsPerClient, h.Member.ClientURL)
		start(h, "all endpoints", sessionsPerClient, r.lab.Endpoints()...)
	}
	if sessions := r.spec.condition().leaderSessions; sessions > 0 {
		leader := scene.Hosts[0]
		start(leader, "many sessions", sessions, leader.Member.ClientURL)
	}
	return starting.Wait()
}

func (r *run) startCondition(ctx context.Context) error {
	scene, err := r.lab.currentScene(ctx)
	if err != nil {
		return err
	}

	for _, name := range r.spec.condition().faults {
		injection, err := r.inject(ctx, nemesis.Named(name), scene)
		r.standing = append(r.standing, injection)
		if err != nil {
			return err
		}
	}
	return nil
}

func (r *run) endCondition(ctx context.Context) {
	// A stock voter stays one, because its restart would be another event.
	if r.spec.Condition == stockVoter {
		return
	}

	for _, injection := range slices.Backward(r.standing) {
		r.heal(ctx, "the condition", injection)
		if r.spec.Condition == overload {
			r.result.Load = injection.Load
		}
	}
	r.standing = nil
}

func (r *run) injectEvent(ctx context.Context, scene *nemesis.Scene) error {
	event := r.spec.event()
	fault := nemesis.Named(event.fault)
	r.checkCrashes() // The event may restart a member that has crashed.

	// The event targets the followers that the condition has spared.
	slices.Reverse(scene.Hosts[1:])
	for _, a := range r.applications {
		isHome := func(h nemesis.Host) bool { return h.Member == a.home }
		if event.stops && slices.ContainsFunc(fault.Victims(scene), isHome) {
			a.client.SetEndpoints(r.lab.Endpoints()...)
		}
	}

	injection, err := r.inject(ctx, fault, scene)
	r.lab.forget(injection.Removed)
	r.result.Changes = injection.Changes
	load.Sleep(ctx, event.lasts)
	r.heal(ctx, "the event", injection)
	return err
}

func (r *run) inject(ctx context.Context, f nemesis.Fault, scene *nemesis.Scene) (*nemesis.Injection, error) {
	r.log.Printf("injecting %q while %s leads", f.Name, scene.Hosts[0].Member.Name)
	injection, err := f.Inject(ctx, scene)
	if err != nil {
		return injection, fmt.Errorf("%q did not take effect: %w", f.Name, err)
	}
	r.log.Printf("injected %q: %s", f.Name, injection.Observed)
	return injection, nil
}

func (r *run) heal(ctx context.Context, what string, injection *nemesis.Injection) {
	observed, err := injection.Heal(ctx)
	if err != nil {
		r.noteProblem(fmt.Errorf("heal %s: %w", what, err))
		return
	}
	r.log.Printf("healed %s. %s", what, observed)
}

// checkCrashes reports every member that has exited although no fault has stopped or removed it.
func (r *run) checkCrashes() {
	for _, h := range r.lab.remaining() {
		m := h.Member()
		stops := func(in *nemesis.Injection) bool { return slices.Contains(in.Down, m) }
		if m.Pid() == 0 && !slices.ContainsFunc(r.standing, stops) {
			r.crashes.AddAnomaly("crash", nil, "%s exited unexpectedly: see %[1]s.log", m.Name)
		}
	}
}

// inspectMembers compares the members' data, and records their term and metrics for diagnosis.
func (r *run) inspectMembers(ctx context.Context, firstTerm uint64) {
	var clients []workload.Client
	for _, h := range r.lab.remaining() {
		clients = append(clients, jepsen.ClientOf(h))
	}
	r.result.Checkers = append(r.result.Checkers, jepsen.CompareReplicas(ctx, clients))

	if leader, term, err := r.lab.leader(ctx); err == nil {
		r.log.Printf("%s leads in term %d", leader.Member().Name, term)
		r.result.Terms = int(term - firstTerm)
	}
	for _, m := range r.lab.Members() {
		if err := r.lab.saveMetrics(ctx, m); err != nil {
			r.log.Printf("the metrics of %s were not saved: %v", m.Name, err)
		}
	}
}

func (r *run) checkHistory(ctx context.Context, cfg workload.Config, file io.ReadSeeker) error {
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return err
	}
	ops, err := history.Read(file)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	cfg.Members = len(r.lab.remaining())
	r.result.Checkers = append(r.result.Checkers, workload.Check(ctx, cfg, ops)...)
	r.result.Checkers = append(r.result.Checkers, workload.CheckRenewals(ops))
	return nil
}

// noteProblem keeps the run from counting as a pass, unless err is nil.
func (r *run) noteProblem(err error) {
	if err != nil {
		r.log.Print(err)
		r.result.Problems = append(r.result.Problems, err.Error())
	}
}

func (r *run) close() error {
	for _, a := range r.applications {
		a.client.Close()
	}
	if r.lab.Site == nil {
		return nil
	}
	return r.lab.Close()
}
