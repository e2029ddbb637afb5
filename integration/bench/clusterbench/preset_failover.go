package clusterbench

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

	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/nemesis"
)

// Faults that can be injected into the leader.
const (
	Kill  = "kill"  // send SIGKILL to the process
	Stop  = "stop"  // send SIGSTOP to the process
	Cut   = "cut"   // drop all of its network traffic
	Stall = "stall" // block all writes to its disk
)

// leaderFaults maps these names to the catalog.
var leaderFaults = map[string]nemesis.Fault{
	Kill:  nemesis.Named("kill leader"),
	Stop:  nemesis.Named("pause leader"),
	Cut:   nemesis.Named("partition leader"),
	Stall: nemesis.Named("fsfreeze leader"),
}

// Faults returns all faults in their default order.
func Faults() []string { return []string{Kill, Stop, Cut, Stall} }

const (
	maxRTT = time.Second
	// startTime is the estimated time to start one cluster each of stock etcd and etcd-dv.
	// trialTime is the estimated time to measure one failover on both.
	startTime = 15 * time.Second
	trialTime = 15 * time.Second
	// warmUp is how long the writers run before the fault. The constant phase is the maximum random
	// delay that is added, so that the fault can fall anywhere between two heartbeats.
	warmUp = 300 * time.Millisecond
	phase  = 200 * time.Millisecond
	// afterwards is how long the writers keep running after the cluster has recovered from the
	// fault and acknowledged a write.
	afterwards = 100 * time.Millisecond
	// minFaultDuration is the minimum length of a fault. If the leader returned sooner, etcd-dv's
	// failure detector would conclude that it had raised a false alarm, and would use a longer
	// timeout in the next measurement.
	minFaultDuration = 2 * time.Second
	// block is the number of failovers that are measured on one cluster before it is replaced.
	// Unless FailoverConfig.Together is set, only one cluster runs at a time, because ten etcd processes on
	// a few CPUs would distort each other's results.
	block = 5
)

// FailoverConfig configures RunFailover. Start from DefaultFailover.
type FailoverConfig struct {
	Programs
	Faults []string
	// Members lists the cluster sizes to measure.
	Members []int
	// Writers lists the writer counts to measure.
	Writers []int
	// Trials is the number of failovers to measure on each system, for each combination of fault,
	// cluster size and writer count.
	Trials int
	// Bound is how long to wait after the fault for the first acknowledged write.
	Bound time.Duration
	// Deadline bounds each request of the clients that send one request at a time during the fault.
	// The fault is not repaired until their requests have finished.
	Deadline time.Duration
	// RTT is the emulated round-trip time between members, at most 1s. It requires root and
	// supports only Kill and Stop. If it is zero, the members use loopback.
	RTT time.Duration
	// Together runs both clusters concurrently and injects the fault into their leaders in quick
	// succession. This halves the running time and exposes both to the same background load, which
	// helps when the systems differ by only a few percent. It supports only Kill and Stop.
	Together bool
}

// DefaultFailover returns the default configuration of RunFailover.
func DefaultFailover() FailoverConfig {
	return FailoverConfig{Faults: Faults(), Members: []int{3, 5}, Writers: []int{1}, Trials: 30, Bound: 15 * time.Second, Deadline: DefaultDeadline}
}

// Validate reports all errors in the configuration.
func (c FailoverConfig) Validate() error {
	errs := c.Programs.validate()
	for _, f := range c.Faults {
		errs.add(!slices.Contains(Faults(), f), "fault %q is unknown: use any of %v", f, Faults())
	}
	for _, n := range c.Members {
		errs.add(n < minMembers, "%d members cannot tolerate a failure: use %d or more", n, minMembers)
	}
	for _, n := range c.Writers {
		errs.writers(n, 1)
	}
	errs.trials(c.Trials)
	errs.add(c.Bound <= 0, "invalid bound %v on the failover time: must be positive", c.Bound)
	errs.add(c.Deadline <= 0, "invalid deadline %v: must be positive", c.Deadline)
	errs.add(c.RTT < 0 || c.RTT > maxRTT, "invalid round-trip time %v: must be between 0 and %v", c.RTT, maxRTT)
	ownLab := slices.Contains(c.Faults, Cut) || slices.Contains(c.Faults, Stall)
	errs.add(c.RTT > 0 && ownLab, "an emulated round-trip time supports only the faults %s and %s", Kill, Stop)
	errs.add(c.Together && ownLab, "when the stock etcd and etcd-dv clusters run together, only the faults %s and %s are supported", Kill, Stop)
	return errors.Join(errs...)
}

// A cell is one combination of fault, cluster size and writer count for which the two systems are
// compared.
type cell struct {
	fault            string
	members, writers int
}

func (c cell) String() string {
	return fmt.Sprintf("%s, %d members, %d writers", c.fault, c.members, c.writers)
}

func (c FailoverConfig) cells() (all []cell) {
	for _, f := range c.Faults {
		for _, n := range c.Members {
			for _, w := range c.Writers {
				all = append(all, cell{f, n, w})
			}
		}
	}
	return all
}

// Estimate returns the approximate running time of RunFailover.
func (c FailoverConfig) Estimate() time.Duration {
	blocks := (c.Trials + block - 1) / block
	each := trialTime
	if c.Together {
		each /= 2
	}
	return time.Duration(len(c.cells())) * (time.Duration(blocks)*startTime + time.Duration(c.Trials)*each)
}

// FailoverMetrics lists the metrics of RunFailover. Times are measured from the fault to the first acknowledged
// write, and count as FailoverConfig.Bound if there is no such write. Terms are counted until the fault is
// repaired, and leader changes until the cluster is stable again with the old leader back. The
// request metrics describe the clients that send one request at a time.
var FailoverMetrics = []measure.Metric{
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

// RunFailover measures leader failover, and calls report as soon as each comparison is complete.
func RunFailover(ctx context.Context, cfg FailoverConfig, report func(measure.Result)) error {
	if err := cfg.Validate(); err != nil {
		return err
	}
	run := cfg.run(report)
	run.Estimate = cfg.Estimate()
	return measure.Each(ctx, run, cfg.cells(), func(c cell) ([]measure.Result, error) {
		all := cfg.comparison("failover", c.String(), FailoverMetrics, map[string]any{
			"fault": c.fault, "members": c.members, "writers": c.writers, "bound_ms": measure.Millis(cfg.Bound), "rtt_ms": measure.Millis(cfg.RTT),
			"deadline_ms": measure.Millis(cfg.Deadline), "together": cfg.Together, "storage": cfg.storage(),
		})
		rng := rand.New(rand.NewPCG(uint64(c.members), uint64(c.writers)))
		// stock etcd and etcd-dv get the same random delays before their faults
		waits := make([]time.Duration, cfg.Trials)
		for i := range waits {
			waits[i] = warmUp + time.Duration(rng.Int64N(int64(phase)))
		}
		return all.results(measure.InTurn((cfg.Trials+block-1)/block, together(cfg.Together), func(i int, names []string) error {
			return all.runBlock(ctx, cfg, c, names, i*block, waits[i*block:min((i+1)*block, cfg.Trials)])
		}))
	})
}

// runBlock starts a cluster for each named system and measures a series of failovers on it. The
// slice waits holds the delay before each fault. The parameter first is the number of failovers
// that earlier calls have measured.
func (all *comparison) runBlock(ctx context.Context, cfg FailoverConfig, c cell, names []string, first int, waits []time.Duration) (err error) {
	dir := cfg.dir()
	if dir == "" {
		dir = os.TempDir()
	}
	var systems []*system
	for _, name := range names {
		l, failed := newEnvironment(ctx, leaderFaults[c.fault].Needs, dir, c.members, cfg.RTT)
		if failed != nil {
			return failed
		}
		s, failed := openSystem(ctx, name, cfg.Programs, c.members, l)
		if failed != nil {
			return failed
		}
		defer func() { err = errors.Join(err, s.close()) }()
		s.rtt = cfg.RTT
		s.failLeader = leaderFaults[c.fault].Inject
		systems = append(systems, s)
	}
	for i, wait := range waits {
		order := slices.Clone(systems)
		if (first+i)%2 == 1 {
			slices.Reverse(order)
		}
		numbers, err := trial(ctx, cfg, order, c.writers, wait)
		if err != nil {
			return fmt.Errorf("measure failover number %d: %w", i+1, err)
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

// trial measures one failover on each system. It injects the fault into each leader in turn under
// load, and then repairs all systems concurrently. The members of each system must agree on the
// leader and the log before the call, and do so again when it returns.
func trial(ctx context.Context, cfg FailoverConfig, systems []*system, writers int, wait time.Duration) ([]measure.Numbers, error) {
	loadFor := minFaultDuration
	if len(systems) > 1 { // stop the load early, so that it does not disturb the next system's measurement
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

// An outage is a leader fault that has not been repaired yet.
type outage struct {
	before  view
	fault   *nemesis.Injection
	first   *firstWrite
	writes  float64 // writes acknowledged before and during the fault
	clients *sequentialClients
}

// inject runs the writers for the duration wait and then injects the fault into the leader. The
// writers continue until the first acknowledged write, and for at least loadFor after the fault.
func (s *system) inject(ctx context.Context, writers int, wait, bound, loadFor time.Duration) (outage, error) {
	o := outage{before: s.view}
	scene := s.scene()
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
	var err error
	o.fault, err = s.failLeader(ctx, scene)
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

// repair undoes the leader fault, waits until the cluster is stable again, and returns the
// measurements.
func (s *system) repair(ctx context.Context, o outage, bound time.Duration) (measure.Numbers, error) {
	// Wait for the clients before repairing the fault. Otherwise the recovered leader would
	// complete requests that would have failed if it had stayed down.
	requests := o.clients.finish()
	answers := s.statuses(ctx, s.others(o.before.leader))
	_, err := o.fault.Heal(ctx)
	if err := errors.Join(err, context.Cause(ctx)); err != nil {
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
