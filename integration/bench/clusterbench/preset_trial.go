package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/raftdv"
)

const (
	// leaderEvery is the interval at which each member is polled for its leader, and thus the
	// resolution of TrialResult.TimeToLeader.
	leaderEvery = 5 * time.Millisecond
	// pollTimeout bounds each poll of a member's status.
	pollTimeout = 500 * time.Millisecond
	// openTimeout is the timeout of each background write. maxOpen is the maximum number of writes
	// in flight, beyond which new writes are skipped.
	openTimeout = 2 * time.Second
	maxOpen     = 256
	// maxRate, maxTrial and maxTrialMembers bound the write rate, the duration and the cluster size
	// that a TrialConfig may specify.
	maxRate         = 10_000
	maxTrial        = 10 * time.Minute
	maxTrialMembers = 9
)

// TrialConfig configures RunTrial, which injects one fault into a real cluster and measures the
// recovery.
type TrialConfig struct {
	Programs
	// System is Stock or DV. Args are additional arguments for its members.
	System string
	Args   []string
	// Members is the cluster size, from 1 to 9. Most faults require at least 3.
	Members int
	// Fault is one of TrialFaults.
	Fault string
	// Heartbeat and Election are etcd's heartbeat interval and election timeout. Both must be whole
	// milliseconds.
	Heartbeat time.Duration
	Election  time.Duration
	PreVote   bool
	// WarmUp and Duration are how long clients write before and after the fault.
	WarmUp   time.Duration
	Duration time.Duration
	// Rate is the mean number of writes started per second. Each goes to a random member.
	Rate int
	// Seed seeds the load and the fault schedule. It does not make the processes deterministic.
	Seed uint64
}

// TrialResult holds what RunTrial measured from the moment of the fault onward.
type TrialResult struct {
	// Elections is the number of observed elections that had a winner. Terms is the increase of the
	// term.
	Elections int
	Terms     uint64
	// TimeToLeader is the time from the fault until any member reports a leader in a later term, or
	// -1 if none does.
	TimeToLeader time.Duration
	// Unavailable is the longest time without an acknowledged write.
	Unavailable time.Duration
	Acked       uint64
	// Led reports whether the cluster had a leader at the end of the measurement, before the fault
	// was repaired.
	Led bool
}

// trialFaults maps the simulator's names of faults to the catalog. Those that cut links need root.
var trialFaults = map[string]nemesis.Fault{
	"none":                     nemesis.Named("none"),
	"crash-leader":             nemesis.Named("kill leader"),
	"simultaneous-start":       nemesis.Named("restart all"),
	"rolling-restart":          nemesis.Named("restart rolling"),
	"rejoin-higher-term":       nemesis.Named("partition rejoining-follower"),
	"flapping-after-isolation": nemesis.Named("flap isolated-leader"),
	"simplex-leader":           nemesis.Named("one-way to-leader"),
	"quorum-loss":              nemesis.Named("hub follower"),
	"constrained":              nemesis.Named("hub lagging-follower"),
	"chained":                  nemesis.Named("cut leader-follower"),
	"rotating-hub":             nemesis.Named("hub rotating-1s"),
}

// TrialFaults returns the sorted names of the faults that RunTrial supports.
func TrialFaults() []string {
	return slices.Sorted(maps.Keys(trialFaults))
}

// Validate reports all errors in the configuration.
func (c TrialConfig) Validate() error {
	errs := c.Programs.validate()
	f, known := trialFaults[c.Fault]
	errs.add(!known, "unknown fault %q: use one of %v", c.Fault, TrialFaults())
	errs.add(c.System != Stock && c.System != DV, "unknown system %q: use %s or %s", c.System, Stock, DV)

	least := max(1, f.MinMembers)
	errs.add(c.Members < least || c.Members > maxTrialMembers,
		"cannot run %d members: fault %s requires %d to %d", c.Members, c.Fault, least, maxTrialMembers)

	whole := c.Heartbeat%time.Millisecond == 0 && c.Election%time.Millisecond == 0
	errs.add(!whole || c.Heartbeat <= 0 || c.Election < 5*c.Heartbeat,
		"invalid heartbeat %v or election timeout %v: "+
			"both must be whole milliseconds, and the timeout at least five heartbeats", c.Heartbeat, c.Election)

	errs.add(c.WarmUp < 0 || c.Duration <= 0 || c.WarmUp+c.Duration > maxTrial,
		"invalid warm-up %v or duration %v: the duration must be positive, and the sum at most %v",
		c.WarmUp, c.Duration, maxTrial)
	errs.add(c.Rate < 1 || c.Rate > maxRate, "invalid rate of %d writes per second: use 1 to %d", c.Rate, maxRate)
	return errors.Join(errs...)
}

// RunTrial starts a cluster, injects the fault under write load, and measures the recovery. It then
// repairs the cluster and verifies that no acknowledged write was lost.
func RunTrial(ctx context.Context, cfg TrialConfig) (r TrialResult, err error) {
	if err := cfg.Validate(); err != nil {
		return r, err
	}

	spec := clusterSpec{members: cfg.Members, args: cfg.args(), needs: trialFaults[cfg.Fault].Needs}
	err = cfg.withClusters(ctx, spec, []string{cfg.System}, func(systems []*system) (err error) {
		r, err = cfg.measure(ctx, systems[0])
		return err
	})
	return r, err
}

func (c TrialConfig) args() (args []string) {
	if c.System == DV && c.Election > electionMs*time.Millisecond {
		// Only raft's timers are meant to vary between runs, so fix the timeout of etcd-dv's
		// failure detector, as the simulator does.
		args = append(args, "--dv-suspect-after="+raftdv.MinSuspectAfter.String())
	}

	args = append(args,
		fmt.Sprintf("--heartbeat-interval=%d", c.Heartbeat.Milliseconds()),
		fmt.Sprintf("--election-timeout=%d", c.Election.Milliseconds()),
		fmt.Sprintf("--pre-vote=%v", c.PreVote),
	)
	return append(args, c.Args...)
}

func (c TrialConfig) measure(ctx context.Context, s *system) (r TrialResult, err error) {
	o, err := faultRun{
		load:       c.randomWrites(s),
		warmUp:     c.WarmUp,
		findLeader: true,
		disturb: func(ctx context.Context, o *outage) (err error) {
			r, err = c.disturb(ctx, o)
			return err
		},
	}.strike(ctx, s)
	if err != nil {
		return r, err
	}

	if err := o.heal(ctx); err != nil {
		return r, err
	}

	// The end of the measurement may have interrupted a fault that restarts members.
	for _, m := range s.cluster.Members() {
		if m.Pid() == 0 {
			err = errors.Join(err, m.Restart(ctx))
		}
	}
	if err != nil {
		return r, err
	}
	return r, o.repair(ctx)
}

// randomWrites returns a load that starts writes at random times through random members.
func (c TrialConfig) randomWrites(s *system) load.Open {
	loop := load.Open{Timeout: openTimeout, MaxInFlight: maxOpen}
	for _, m := range s.cluster.Members() {
		loop.Clients = append(loop.Clients, load.Insert(s.clients[m], s.ledger))
	}

	rng := rand.New(rand.NewPCG(c.Seed, 2))
	loop.Next = func() (int, time.Duration) {
		wait := time.Duration(rng.ExpFloat64() * float64(time.Second) / float64(c.Rate))
		return rng.IntN(c.Members), wait
	}
	return loop
}

// disturb injects the fault, and watches the members for the duration of the trial.
func (c TrialConfig) disturb(ctx context.Context, o *outage) (TrialResult, error) {
	w := newWatcher(o.system)
	for _, m := range o.system.cluster.Members() {
		stop := inBackground(ctx, func(ctx context.Context) { w.watch(ctx, m) })
		defer stop()
	}

	o.scene.Duration = c.Duration
	o.scene.ElectionTimeout = c.Election
	o.scene.Seed = c.Seed

	// An injection can take longer than the trial. It is then interrupted, which is not an error.
	var injectErr error
	stopInjecting := inBackground(ctx, func(ctx context.Context) {
		err := o.inject(ctx, trialFaults[c.Fault].Inject)
		if ctx.Err() == nil {
			injectErr = err
		}
	})

	o.sleepUntil(ctx, c.Duration)
	o.endMeasurement()
	r := w.result(o.begin)
	r.Unavailable = o.longestGap
	r.Acked = o.writes

	stopInjecting()
	return r, injectErr
}

// A watcher collects the leaders that the members report. Unlike faultRun.poll, it polls each member
// separately, so that one that does not respond does not delay the others.
type watcher struct {
	system *system
	term   uint64 // before the fault

	mu      sync.Mutex
	elected leaders   // in later terms
	first   time.Time // when a member first reported a leader in a later term
	last    uint64    // highest term observed
	latest  map[*cluster.Member]*clientv3.StatusResponse
}

func newWatcher(s *system) *watcher {
	return &watcher{
		system:  s,
		term:    s.term,
		elected: leaders{},
		last:    s.term,
		latest:  map[*cluster.Member]*clientv3.StatusResponse{},
	}
}

func (w *watcher) watch(ctx context.Context, m *cluster.Member) {
	for ctx.Err() == nil {
		st := w.system.status(ctx, m, pollTimeout)
		w.note(m, st, time.Now())
		load.Sleep(ctx, leaderEvery)
	}
}

// note records the status of a member, which is nil if the member did not respond.
func (w *watcher) note(m *cluster.Member, st *clientv3.StatusResponse, now time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.latest[m] = st
	if st == nil {
		return
	}
	w.last = max(w.last, st.RaftTerm)

	if st.Leader != 0 && st.RaftTerm > w.term {
		w.elected[st.RaftTerm] = true
		if w.first.IsZero() {
			w.first = now
		}
	}
}

// result summarizes the elections since the fault.
func (w *watcher) result(since time.Time) TrialResult {
	w.mu.Lock()
	defer w.mu.Unlock()

	r := TrialResult{Elections: len(w.elected), Terms: w.last - w.term, TimeToLeader: -1}
	if !w.first.IsZero() {
		r.TimeToLeader = w.first.Sub(since)
	}
	for _, st := range w.latest {
		if leads(st) {
			r.Led = true
		}
	}
	return r
}
