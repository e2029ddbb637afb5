package failover

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/measure"
)

// Faults of the leader.
const (
	Kill  = "kill"  // kill -9 of its process
	Stop  = "stop"  // SIGSTOP
	Cut   = "cut"   // its network: nothing goes in or out
	Stall = "stall" // its disk: writes wait
)

// Faults are all of them, in the order of the default.
func Faults() []string { return []string{Kill, Stop, Cut, Stall} }

const (
	maxRTT = time.Second
	// startTime and trialTime are for the estimate: starting the clusters of a
	// block, and a trial, of both systems.
	startTime = 15 * time.Second
	trialTime = 15 * time.Second
	// warmUp is how long the writers write before the fault, and up to phase more,
	// so that it comes at any time between two heartbeats.
	warmUp = 300 * time.Millisecond
	phase  = 200 * time.Millisecond
	// afterwards is how long they go on after the first write.
	afterwards = 100 * time.Millisecond
	// minFaultDuration is how long a fault goes on at least. A leader that is back after
	// a moment was no failure but a hiccup, and etcd-dv waits longer for its next
	// one.
	minFaultDuration = 2 * time.Second
	// block is how many trials a cluster makes. Without Config.Together it is the other
	// system's turn only then, as ten etcds on a few processors measure each other.
	block = 5
)

// Config says what Run measures. DefaultConfig has usual values.
type Config struct {
	Programs
	Faults []string
	// Members are the sizes of the clusters.
	Members []int
	// Writers are the numbers of writers that load the cluster.
	Writers []int
	// Trials of each system for each comparison.
	Trials int
	// Bound ends a trial without an acknowledged write.
	Bound time.Duration
	// Deadline is that of the sequential clients' requests. A fault lasts until these have ended.
	Deadline time.Duration
	// RTT is how far apart members are, for Kill and Stop: a round trip, up to 1s. Needs
	// root. 0: they are on loopback.
	RTT time.Duration
	// Together, for Kill and Stop: both clusters run at the same time, and their leaders are
	// struck one right after the other. That takes about half as long, and what else the machine
	// does falls on both. It is for systems that differ by a few percent.
	Together bool
}

// DefaultConfig has usual values.
func DefaultConfig() Config {
	return Config{Faults: Faults(), Members: []int{3, 5}, Writers: []int{1}, Trials: 30, Bound: 15 * time.Second, Deadline: DefaultDeadline}
}

// Validate returns all faults at once.
func (c Config) Validate() error {
	errs := c.Programs.validate()
	for _, f := range c.Faults {
		errs.add(!slices.Contains(Faults(), f), "fault %q is unknown: use any of %v", f, Faults())
	}
	for _, n := range c.Members {
		errs.add(n < minMembers, "%d members cannot lose one: use %d or more", n, minMembers)
	}
	for _, n := range c.Writers {
		errs.writers(n, 1)
	}
	errs.trials(c.Trials)
	errs.add(c.Bound <= 0, "the bound %v has to be positive", c.Bound)
	errs.add(c.Deadline <= 0, "the deadline %v has to be positive", c.Deadline)
	errs.add(c.RTT < 0 || c.RTT > maxRTT, "members %v apart: use up to %v", c.RTT, maxRTT)
	ownLab := slices.Contains(c.Faults, Cut) || slices.Contains(c.Faults, Stall)
	errs.add(c.RTT > 0 && ownLab, "members that are apart can be struck by %s and %s only", Kill, Stop)
	errs.add(c.Together && ownLab, "clusters that run together can be struck by %s and %s only", Kill, Stop)
	return errors.Join(errs...)
}

// A cell is one comparison.
type cell struct {
	fault            string
	members, writers int
}

func (c cell) String() string {
	return fmt.Sprintf("%s, %d members, %d writers", c.fault, c.members, c.writers)
}

func (c Config) cells() (all []cell) {
	for _, f := range c.Faults {
		for _, n := range c.Members {
			for _, w := range c.Writers {
				all = append(all, cell{f, n, w})
			}
		}
	}
	return all
}

// Estimate is about how long Run takes.
func (c Config) Estimate() time.Duration {
	blocks := (c.Trials + block - 1) / block
	each := trialTime
	if c.Together {
		each /= 2
	}
	return time.Duration(len(c.cells())) * (time.Duration(blocks)*startTime + time.Duration(c.Trials)*each)
}

// Metrics are the numbers of Run. Times are from the fault to the first acknowledged write; a
// trial without one counts with the bound. Terms are those used until then, changes those of
// leader until all had settled with the old leader back. The slowest request, the failed requests and
// their total are those of the sequential clients.
var Metrics = []measure.Metric{
	{Name: "min_ms", Of: "ms", Stat: "min"},
	{Name: "p50_ms", Of: "ms", Title: "Time from the fault to the first acknowledged write", Less: true},
	{Name: "p90_ms", Of: "ms", Stat: "p90"},
	{Name: "p99_ms", Of: "ms", Stat: "p99"},
	{Name: "max_ms", Of: "ms", Stat: "max"},
	{Name: "not_within", Stat: "sum"},
	{Name: "slowest_p50_ms", Of: "slowest_ms", Title: "Slowest request of a sequential client", Less: true},
	{Name: "slowest_max_ms", Of: "slowest_ms", Stat: "max"},
	{Name: "failed", Stat: "sum"},
	{Name: "requests", Stat: "sum"},
	{Name: "terms_mean", Of: "terms", Stat: "mean"},
	{Name: "terms_max", Of: "terms", Stat: "max"},
	{Name: "changes_mean", Of: "changes", Stat: "mean"},
	{Name: "changes_max", Of: "changes", Stat: "max"},
	{Name: "writes", Stat: "sum"},
}

// Run measures and calls report for each comparison, as soon as it is known.
func Run(ctx context.Context, cfg Config, report func(measure.Result)) error {
	if err := cfg.Validate(); err != nil {
		return err
	}
	run := cfg.run(report)
	run.Estimate = cfg.Estimate()
	return measure.Each(ctx, run, cfg.cells(), func(c cell) ([]measure.Result, error) {
		all := cfg.comparison("failover", c.String(), Metrics, map[string]any{
			"fault": c.fault, "members": c.members, "writers": c.writers, "bound_ms": measure.Millis(cfg.Bound), "rtt_ms": measure.Millis(cfg.RTT),
			"deadline_ms": measure.Millis(cfg.Deadline), "together": cfg.Together, "storage": cfg.storage(),
		})
		rng := rand.New(rand.NewPCG(uint64(c.members), uint64(c.writers)))
		waits := make([]time.Duration, cfg.Trials) // the same for both
		for i := range waits {
			waits[i] = warmUp + time.Duration(rng.Int64N(int64(phase)))
		}
		return all.results(measure.InTurn((cfg.Trials+block-1)/block, together(cfg.Together), func(i int, names []string) error {
			return all.runBlock(ctx, cfg, c, names, i*block, waits[i*block:min((i+1)*block, cfg.Trials)])
		}))
	})
}

// runBlock starts a cluster of each system for as many trials as there are waits. first is
// the number of the first trial.
func (all *comparison) runBlock(ctx context.Context, cfg Config, c cell, names []string, first int, waits []time.Duration) (err error) {
	dir := cfg.dir()
	if dir == "" {
		dir = os.TempDir()
	}
	var systems []*system
	for _, name := range names {
		l, failed := newEnvironment(ctx, c.fault, dir, c.members, cfg.RTT)
		if failed != nil {
			return failed
		}
		s, failed := openSystem(ctx, name, cfg.Programs, c.members, l)
		if failed != nil {
			return failed
		}
		defer func() { err = errors.Join(err, s.close()) }()
		s.rtt, systems = cfg.RTT, append(systems, s)
	}
	for i, wait := range waits {
		order := slices.Clone(systems)
		if (first+i)%2 == 1 {
			slices.Reverse(order)
		}
		numbers, err := trial(ctx, cfg, order, c.writers, wait)
		if err != nil {
			return fmt.Errorf("fault %d: %w", i+1, err)
		}
		for i, s := range order {
			all.add(s.name, s.fabricNames(), numbers[i])
		}
	}
	for _, s := range systems {
		if err := s.verify(ctx); err != nil {
			return err
		}
	}
	return nil
}

// trial breaks the leaders of systems under load, one after the other, measures, and mends
// them all at once. They have settled before and after.
func trial(ctx context.Context, cfg Config, systems []*system, writers int, wait time.Duration) ([]measure.Numbers, error) {
	loadFor := minFaultDuration
	if len(systems) > 1 { // the next one is measured meanwhile
		loadFor = 0
	}
	var outages []outage
	for _, s := range systems {
		clients := startSequential(ctx, s.kvs(s.others(s.view.leader)), cfg.Deadline, s.ledger)
		defer clients.finish()
		o, err := s.inject(ctx, writers, wait, cfg.Bound, loadFor)
		if err != nil {
			return nil, err
		}
		clients.stop()
		o.clients = clients
		outages = append(outages, o)
	}
	pause(ctx, minFaultDuration-time.Since(outages[len(outages)-1].first.since))
	numbers, errs := make([]measure.Numbers, len(systems)), make([]error, len(systems))
	var wg sync.WaitGroup
	for i, s := range systems {
		wg.Go(func() { numbers[i], errs[i] = s.repair(ctx, outages[i], cfg.Bound) })
	}
	wg.Wait()
	return numbers, errors.Join(errs...)
}

// An outage is a fault of a leader that is not mended yet.
type outage struct {
	before  view
	index   int // of the leader among the members
	first   *firstWrite
	writes  float64 // acknowledged around the fault
	clients *sequentialClients
}

// inject breaks the leader after writers have written for wait. They go on until the first
// write, or for loadFor after the fault if that is longer.
func (s *system) inject(ctx context.Context, writers int, wait, bound, loadFor time.Duration) (outage, error) {
	o := outage{before: s.view, index: slices.Index(s.cluster.Members(), s.view.leader)}
	writes := s.ledger.Writes()
	load := s.startLoad(ctx, writers)
	defer load.stop()
	if err := s.warm(ctx, wait); err != nil {
		return o, err
	}
	probing, done := context.WithCancel(ctx)
	defer done()
	o.first = newFirstWrite(time.Now(), o.before.term)
	load.to(o.first)
	probes := make(chan struct{})
	go func() {
		defer close(probes)
		probe(probing, s.kvs(s.others(o.before.leader)), probeTimeout+tripsOfPut*s.rtt, s.ledger, o.first.add)
	}()
	err := s.env.inject(o.index, o.before.leader)
	if err == nil {
		await(ctx, o.first.found, bound)
	}
	done()
	<-probes
	pause(ctx, max(afterwards, loadFor-time.Since(o.first.since)))
	load.stop()
	o.writes = float64(s.ledger.Writes() - writes)
	return o, err
}

// repair ends an outage, and returns its numbers when the cluster has settled.
func (s *system) repair(ctx context.Context, o outage, bound time.Duration) (measure.Numbers, error) {
	// A leader that came back would complete requests that a lasting fault makes fail.
	requests := o.clients.finish()
	answers := s.statuses(ctx, s.others(o.before.leader))
	if err := errors.Join(s.env.repair(ctx, o.index, o.before.leader), context.Cause(ctx)); err != nil {
		return nil, err
	}
	seen := leaders{o.before.term: 1}
	seen.note(answers)
	later, err := s.settle(ctx)
	maps.Copy(seen, later)
	n := measured(o.first, o.before.term, answers, seen, bound)
	n["writes"] = o.writes
	n["requests"], n["failed"], n["slowest_ms"] = float64(requests.Sent), float64(requests.Failed), measure.Millis(requests.Slowest)
	return n, err
}

func measured(f *firstWrite, before uint64, answers []*clientv3.StatusResponse, seen leaders, bound time.Duration) measure.Numbers {
	n := measure.Numbers{"changes": float64(seen.changes()), "terms": 0, "not_within": 0}
	took, within := f.took()
	if !within || took > bound {
		took, n["not_within"] = bound, 1
	}
	n["ms"] = measure.Millis(took)
	if term, ok := maxTerm(answers); ok && term > before {
		n["terms"] = float64(term - before)
	}
	return n
}

func await(ctx context.Context, found <-chan struct{}, bound time.Duration) {
	t := time.NewTimer(bound)
	defer t.Stop()
	select {
	case <-found:
	case <-ctx.Done():
	case <-t.C:
	}
}
