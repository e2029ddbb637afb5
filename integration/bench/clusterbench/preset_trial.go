package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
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
	// leaderLookupTries bounds the attempts to find the leader before the fault.
	leaderLookupTries = 50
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
	Heartbeat, Election time.Duration
	PreVote             bool
	// WarmUp and Duration are how long clients write before and after the fault.
	WarmUp, Duration time.Duration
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
func TrialFaults() (names []string) {
	for name := range trialFaults {
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}

// Validate reports all errors in the configuration.
func (c TrialConfig) Validate() error {
	errs := c.Programs.validate()
	f, known := trialFaults[c.Fault]
	errs.add(!known, "unknown fault %q: use one of %v", c.Fault, TrialFaults())
	errs.add(c.System != Stock && c.System != DV, "unknown system %q: use %s or %s", c.System, Stock, DV)
	errs.add(c.Members < max(1, f.MinMembers) || c.Members > maxTrialMembers, "cannot run %d members: fault %s requires %d to %d", c.Members, c.Fault, max(1, f.MinMembers), maxTrialMembers)
	errs.add(c.Heartbeat < time.Millisecond || c.Heartbeat%time.Millisecond != 0 || c.Election%time.Millisecond != 0 || c.Election < 5*c.Heartbeat,
		"invalid heartbeat %v or election timeout %v: both must be whole milliseconds, and the timeout at least five heartbeats", c.Heartbeat, c.Election)
	errs.add(c.WarmUp < 0 || c.Duration <= 0 || c.WarmUp+c.Duration > maxTrial, "invalid warm-up %v or duration %v: the duration must be positive, and the sum at most %v", c.WarmUp, c.Duration, maxTrial)
	errs.add(c.Rate < 1 || c.Rate > maxRate, "invalid rate of %d writes per second: use 1 to %d", c.Rate, maxRate)
	return errors.Join(errs...)
}

// A realTrial holds the state of one fault-injection experiment on a cluster of real processes.
type realTrial struct {
	TrialConfig
	system *system
	fault  *nemesis.Injection // set by measure
}

// RunTrial starts a cluster, injects the fault under write load, and measures the recovery. It then
// repairs the cluster and verifies that no acknowledged write was lost.
func RunTrial(ctx context.Context, cfg TrialConfig) (r TrialResult, err error) {
	if err := cfg.Validate(); err != nil {
		return r, err
	}
	t := &realTrial{TrialConfig: cfg}
	l, err := newEnvironment(ctx, trialFaults[cfg.Fault].Needs, cfg.dir(), cfg.Members, 0)
	if err != nil {
		return r, err
	}
	args := append([]string{
		fmt.Sprintf("--heartbeat-interval=%d", cfg.Heartbeat.Milliseconds()), fmt.Sprintf("--election-timeout=%d", cfg.Election.Milliseconds()),
		fmt.Sprintf("--pre-vote=%v", cfg.PreVote),
	}, cfg.Args...)
	if cfg.System == DV && cfg.Election > electionMs*time.Millisecond {
		// Only raft's timers are meant to vary between runs, so fix the timeout of etcd-dv's
		// failure detector, as the simulator does.
		args = slices.Insert(args, 0, "--dv-suspect-after="+raftdv.MinSuspectAfter.String())
	}
	if t.system, err = openSystem(ctx, cfg.System, cfg.Programs, cfg.Members, l, args...); err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, t.system.close()) }()
	r, err = t.measure(ctx)
	if t.fault != nil {
		_, healErr := t.fault.Heal(ctx)
		err = errors.Join(err, healErr)
	}
	if err != nil {
		return r, err
	}
	for _, m := range t.system.cluster.Members() {
		if m.Pid() == 0 {
			err = errors.Join(err, m.Restart(ctx))
		}
	}
	if err != nil {
		return r, err
	}
	if _, err := t.system.settle(ctx); err != nil {
		return r, err
	}
	return r, t.system.verify(ctx)
}

// measure runs the load, injects the fault and collects the result.
func (t *realTrial) measure(ctx context.Context) (r TrialResult, err error) {
	ctx, cancel := context.WithCancel(ctx)
	var all sync.WaitGroup
	defer all.Wait()
	defer cancel()
	var g gaps
	all.Go(func() { t.load(ctx, &g) })
	if t.WarmUp > 0 {
		if err := t.system.warm(ctx, t.WarmUp); err != nil {
			return r, err
		}
	}
	written := t.system.ledger.Writes()
	if err := t.findLeader(ctx); err != nil {
		return r, err
	}
	w := newWatcher(t.system)
	struck := time.Now()
	g.start(struck)
	for _, m := range t.system.cluster.Members() {
		all.Go(func() { w.watch(ctx, m) })
	}
	inflicted := make(chan error, 1)
	all.Go(func() { inflicted <- t.inject(ctx) })
	pause(ctx, t.Duration)
	end := time.Now()
	r.Unavailable, r.Acked = g.end(end), t.system.ledger.Writes()-written
	r.Elections, r.Terms, r.TimeToLeader, r.Led = w.result(struck)
	err = context.Cause(ctx)
	cancel()
	return r, errors.Join(err, <-inflicted)
}

// findLeader looks up the current leader, which may have changed since the cluster started.
func (t *realTrial) findLeader(ctx context.Context) error {
	members := t.system.cluster.Members()
	for range leaderLookupTries {
		answers := t.system.statuses(ctx, members)
		term, _ := maxTerm(answers)
		for i, st := range answers {
			if st != nil && st.RaftTerm == term && st.Leader == st.Header.MemberId {
				t.system.view = view{members[i], term}
				return nil
			}
		}
		pause(ctx, pollEvery)
	}
	return errors.New("no leader before the fault: the cluster is unhealthy or this machine is overloaded")
}

// load starts writes at random times through random members.
func (t *realTrial) load(ctx context.Context, g *gaps) {
	rng, kvs := rand.New(rand.NewPCG(t.Seed, 2)), t.system.kvs(t.system.cluster.Members())
	wait := func() time.Duration { return time.Duration(rng.ExpFloat64() * float64(time.Second) / float64(t.Rate)) }
	begin := openLoad{maxOpen, openTimeout, wait, func() clientv3.KV { return kvs[rng.IntN(len(kvs))] }}
	begin.run(ctx, t.system.ledger, func(a ack) { g.note(a.done) })
}

// A watcher collects the leaders that the members report.
type watcher struct {
	system *system
	term   uint64 // term before the fault

	mu     sync.Mutex
	seen   leaders
	first  time.Time // when a member first reported a leader in a later term
	last   uint64    // highest term observed
	latest map[*cluster.Member]*clientv3.StatusResponse
}

func newWatcher(s *system) *watcher {
	return &watcher{system: s, term: s.view.term, last: s.view.term, seen: leaders{}, latest: map[*cluster.Member]*clientv3.StatusResponse{}}
}

func (w *watcher) watch(ctx context.Context, m *cluster.Member) {
	for ctx.Err() == nil {
		asked, cancel := context.WithTimeout(ctx, pollTimeout)
		st, err := w.system.clients[m].Status(asked, m.ClientURL)
		cancel()
		w.note(m, st, err == nil, time.Now())
		pause(ctx, leaderEvery)
	}
}

func (w *watcher) note(m *cluster.Member, st *clientv3.StatusResponse, ok bool, now time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.latest, m)
	if !ok {
		return
	}
	w.latest[m] = st
	w.last = max(w.last, st.RaftTerm)
	if st.Leader == 0 || st.RaftTerm <= w.term {
		return
	}
	w.seen[st.RaftTerm] = st.Leader
	if w.first.IsZero() {
		w.first = now
	}
}

// result summarizes the observations since the fault.
func (w *watcher) result(since time.Time) (elections int, terms uint64, took time.Duration, led bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	took = -1
	if !w.first.IsZero() {
		took = w.first.Sub(since)
	}
	for _, st := range w.latest {
		led = led || st.Leader != 0 && st.Leader == st.Header.MemberId
	}
	return len(w.seen), w.last - w.term, took, led
}

// inject injects the fault, which may take until ctx is done.
func (t *realTrial) inject(ctx context.Context) (err error) {
	scene := t.system.scene()
	scene.Duration = t.Duration
	scene.ElectionTimeout = t.Election
	scene.Seed = t.Seed

	t.fault, err = trialFaults[t.Fault].Inject(ctx, scene)
	return ignoreIfCanceled(ctx, err)
}

// ignoreIfCanceled returns nil if ctx is done, because err is then only a consequence of the
// measurement having ended. Otherwise it returns err.
func ignoreIfCanceled(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	return err
}
