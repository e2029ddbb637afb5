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
	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/integration/rig/timeline"
	"github.com/raftdv/dv/integration/storm/presets"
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
	standing     *nemesis.Injection // the condition
	crashes      workload.Result
	result       Result
}

// RunInNamespace performs the run that is described in dir, and writes its result there. It must be
// called by the command [Matrix.Inside].
func RunInNamespace(ctx context.Context, dir string, out io.Writer) (err error) {
	tmp, err := jepsen.SetUpNamespace()
	if err != nil {
		return err
	}
	r := &run{
		lab:     lab{dir: dir},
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
	r.endCondition()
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

	if event.name == presets.None {
		load.Sleep(ctx, window)
		return nil
	}

	order, err := r.lab.order(ctx)
	if err != nil {
		return err
	}
	if time.Until(lastRequest) < requestDeadline {
		return errors.New("the leader was found too late to measure the event: use a less busy machine")
	}

	end := time.Now().Add(window)
	err = r.injectEvent(ctx, order)
	load.Sleep(ctx, time.Until(end))
	return err
}

// startApplications starts two clients at each running member. One knows only that member, as a
// Kubernetes API server does, and the other knows all endpoints. If members drain, both know all.
func (r *run) startApplications(ctx context.Context) error {
	order, err := r.lab.order(ctx)
	if err != nil {
		return err
	}

	var starting errgroup.Group
	start := func(m *cluster.Member, kind string, sessions int, endpoints ...string) {
		if r.spec.Roaming && len(endpoints) == 1 {
			kind += ", then all endpoints"
			endpoints = r.lab.Endpoints()
		}

		a, err := newApplication(m.Name+", "+kind, m)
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

	for _, m := range r.lab.Members() {
		if m.Pid() != 0 {
			start(m, "one endpoint", sessionsPerClient, m.ClientURL)
			start(m, "all endpoints", sessionsPerClient, r.lab.Endpoints()...)
		}
	}
	if sessions := r.spec.condition().leaderSessions; sessions > 0 {
		leader := r.lab.Hosts[order[0]].Member()
		start(leader, "many sessions", sessions, leader.ClientURL)
	}
	return starting.Wait()
}

func (r *run) startCondition(ctx context.Context) error {
	order, err := r.lab.order(ctx)
	if err != nil {
		return err
	}

	condition, _ := r.spec.steps()
	r.standing, err = r.inject(ctx, r.spec.Condition, condition, order)
	return err
}

func (r *run) endCondition() {
	// A stock voter stays one, because its restart would be another event.
	if r.standing != nil && r.spec.Condition != stockVoter {
		r.heal("the condition", r.standing)
		r.result.Load = r.standing.Load
	}
}

func (r *run) injectEvent(ctx context.Context, order []int) error {
	event := r.spec.event()
	_, steps := r.spec.steps()
	r.checkCrashes() // The event may restart a member that has crashed.

	// The event targets the followers that the condition has spared. A member change removes those that are down
	// first, because etcd refuses a removal that would cost the quorum.
	slices.Reverse(order[1:])
	if event.name == memberChanges {
		runs := func(host int) int { return min(1, r.lab.Hosts[host].Member().Pid()) }
		slices.SortStableFunc(order[1:], func(a, b int) int { return runs(a) - runs(b) })
	}

	leaving := nemesis.Stopped(steps, order)
	for _, a := range r.applications {
		if slices.ContainsFunc(leaving, func(host int) bool { return r.lab.Hosts[host].Member() == a.home }) {
			a.client.SetEndpoints(r.lab.Endpoints()...)
		}
	}

	injection, err := r.inject(ctx, event.name, steps, order)
	if event.name == memberChanges {
		// The changes stay, because undoing them would be another event.
		r.lab.forget(leaving)
		r.result.Changes = injection.Changes
		return err
	}
	load.Sleep(ctx, event.lasts)
	r.heal("the event", injection)
	return err
}

func (r *run) inject(ctx context.Context, name string, steps timeline.Timeline, order []int) (*nemesis.Injection, error) {
	r.log.Printf("injecting %q while %s leads", name, r.lab.Hosts[order[0]].Member().Name)
	injection, err := r.lab.scene.Inject(ctx, steps, order, r.spec.Seed)
	if err != nil {
		return injection, fmt.Errorf("%q did not take effect: %w", name, err)
	}
	r.log.Printf("injected %q: %s", name, injection.Observed)
	return injection, nil
}

func (r *run) heal(what string, injection *nemesis.Injection) {
	observed, err := injection.Heal()
	if err != nil {
		r.noteProblem(fmt.Errorf("heal %s: %w", what, err))
		return
	}
	r.log.Printf("healed %s. %s", what, observed)
}

// checkCrashes reports every member that has exited although no fault has stopped or removed it.
func (r *run) checkCrashes() {
	for _, m := range r.lab.scene.Crashed() {
		r.crashes.AddAnomaly("crash", nil, "%s exited unexpectedly: see %[1]s.log", m.Name)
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
	r.lab.scene.Close()
	return r.lab.Close()
}
