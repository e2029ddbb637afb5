package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/integration/rig/task"
	"github.com/raftdv/dv/integration/rig/timeline"
	"github.com/raftdv/dv/integration/storm/presets"
	"github.com/raftdv/dv/internal/base/errlist"
)

// These are the default faults. Like all others, they are the names of presets.
const (
	Kill  = "kill"  // send SIGKILL to the process
	Stop  = "stop"  // send SIGSTOP to the process
	Cut   = "cut"   // drop all of its network traffic
	Stall = "stall" // block all writes to its disk
)

// Faults returns the default faults.
func Faults() []string { return []string{Kill, Stop, Cut, Stall} }

const (
	// startTime is the estimated time to start one cluster each of stock etcd and etcd-dv.
	// trialTime is the estimated time to measure one failover on both.
	startTime = 15 * time.Second
	trialTime = 15 * time.Second
	// writeTimeout bounds each write attempt, because a put blocks while there is no leader, and
	// never completes if it was forwarded to a dead leader.
	writeTimeout = 100 * time.Millisecond
	// maxPhase bounds the random time that is added to the warm-up, so that the fault can fall
	// anywhere between two heartbeats.
	maxPhase = 200 * time.Millisecond
	// afterwards is how long the writers keep running after the first acknowledged write.
	afterwards = 100 * time.Millisecond
	// minFaultDuration is the minimum length of a fault. If the leader returned sooner, etcd-dv's
	// failure detector would conclude that it had only paused, and would use a longer timeout in
	// the following measurements. It must exceed two election timeouts.
	minFaultDuration = 2600 * time.Millisecond
	// trialsPerCluster is the number of failovers after which a cluster is replaced.
	trialsPerCluster = 5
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
	// RTT is the emulated round-trip time between members, at most 1s. It requires root.
	RTT time.Duration
	// Together runs both clusters concurrently and injects the fault into their leaders in quick
	// succession. This halves the running time and exposes both to the same background load, which
	// helps when the systems differ by only a few percent.
	Together bool
	// Request, if set, replaces all writers and probes with one client, which sends such requests through a
	// follower. The failover ends when one of them succeeds.
	Request string
	// Idle, if not 0, leaves the cluster without requests for this long before each fault. It needs Request.
	Idle time.Duration
}

// DefaultFailover returns the default configuration of RunFailover.
func DefaultFailover() FailoverConfig {
	return FailoverConfig{
		Faults:   Faults(),
		Members:  []int{3, 5},
		Writers:  []int{1},
		Trials:   30,
		Bound:    15 * time.Second,
		Deadline: load.DefaultDeadline,
	}
}

// Validate reports all errors in the configuration.
func (c FailoverConfig) Validate() error {
	errs := append(c.Programs.validate(), c.validateTrials()...)
	for _, n := range c.Members {
		errs.AddIf(n < minMembers, "%d members cannot tolerate a failure: use %d or more", n, minMembers)
	}
	for _, n := range c.Writers {
		checkWriters(&errs, n)
	}
	errs.AddIf(c.RTT < 0 || c.RTT > maxRTT, "invalid round-trip time %v: must be between 0 and %v", c.RTT, maxRTT)

	errs.AddIf(c.Request != "" && !slices.Contains(failoverRequests, c.Request),
		"request %q is unknown: use one of %v", c.Request, failoverRequests)
	for _, name := range c.Faults {
		errs.AddIf(c.Request != "" && presets.Named(name).Name == presets.Named(Stall).Name,
			"a leader whose disk stalls can still answer a single client: select other faults than %s", name)
		for _, members := range c.Members {
			checkPlayable(&errs, name, members)
		}
	}
	errs.AddIf(c.Idle < 0, "invalid idle time %v: must not be negative", c.Idle)
	errs.AddIf(c.Idle > 0 && c.Request == "", "a cluster with writers is never idle: select a request")
	return errors.Join(errs...)
}

// validateTrials checks the fields that also apply to an existing cluster.
func (c FailoverConfig) validateTrials() (errs errlist.List) {
	for _, f := range c.Faults {
		preset, err := presets.Lookup(f)
		steps := preset.Timeline(minMembers)
		endsLeader := len(steps) == 1 && steps[0].Target == timeline.Leader && steps[0].For == 0
		errs.AddIf(err != nil, "%w", err)
		errs.AddIf(err == nil && !endsLeader, "%s is no lasting fault of only the leader: use one like %v", f, Faults())
	}
	checkTrials(&errs, c.Trials)
	errs.AddIf(c.Bound <= 0, "invalid bound %v on the failover time: must be positive", c.Bound)
	checkPositiveDuration(&errs, "deadline", c.Deadline)
	return errs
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

// RunFailover measures leader failover, and calls report as soon as each comparison is complete. A
// write ends the failover only if it started after the fault and was acknowledged in a later term.
func RunFailover(ctx context.Context, cfg FailoverConfig, report func(measure.Result)) error {
	if err := cfg.Validate(); err != nil {
		return err
	}
	return cfg.benchmark().run(ctx, report)
}

func (c FailoverConfig) benchmark() *benchmark {
	perTrial := trialTime + 2*c.Idle
	if c.Together {
		perTrial /= 2
	}

	b := &benchmark{Programs: c.Programs, name: "failover", metrics: FailoverMetrics}
	for _, fault := range c.Faults {
		for _, members := range c.Members {
			for _, writers := range c.Writers {
				p := c.plan(fault, members, writers)
				b.plans = append(b.plans, p)
				b.estimate += time.Duration(p.rounds)*startTime + time.Duration(c.Trials)*perTrial
			}
		}
	}
	return b
}

func (c FailoverConfig) plan(fault string, members, writers int) plan {
	f := failoverCase{FailoverConfig: c, steps: presets.Named(fault).Timeline(members), writers: writers}

	// Both systems get the same random delays before their faults.
	rng := rand.New(rand.NewPCG(uint64(members), uint64(writers)))
	for range c.Trials {
		f.warmUps = append(f.warmUps, warmUp+time.Duration(rng.Int64N(int64(maxPhase))))
	}

	clients := fmt.Sprintf("%d writers", writers)
	if c.Request != "" {
		clients = fmt.Sprintf("request %s, idle %v", c.Request, c.Idle)
	}

	return plan{
		cluster: clusterSpec{members: members, needs: nemesis.Needs(f.steps), rtt: c.RTT},
		rounds:  (c.Trials + trialsPerCluster - 1) / trialsPerCluster,
		// By default only one cluster runs at a time, because ten etcd processes on a few CPUs
		// would distort each other's results.
		schedule: sideBySideIf(c.Together),
		cases: []benchCase{{
			name: fmt.Sprintf("%s, %d members, %s", fault, members, clients),
			setting: map[string]any{
				"fault":       fault,
				"members":     members,
				"writers":     writers,
				"bound_ms":    measure.Millis(c.Bound),
				"rtt_ms":      measure.Millis(c.RTT),
				"deadline_ms": measure.Millis(c.Deadline),
				"together":    c.Together,
				"request":     c.Request,
				"idle_ms":     measure.Millis(c.Idle),
				"storage":     c.storage(),
			},
			measure: f.measure,
		}},
	}
}

// A failoverCase is one combination of fault, cluster size and writer count.
type failoverCase struct {
	FailoverConfig
	steps   timeline.Timeline
	writers int
	warmUps []time.Duration // of each trial
}

// measure measures the failovers that belong to a round.
func (c failoverCase) measure(ctx context.Context, r round) error {
	run := c.trial
	if c.Request != "" {
		run = c.requestTrial
	}

	first := r.number * trialsPerCluster
	end := min(first+trialsPerCluster, c.Trials)
	for trial := first; trial < end; trial++ {
		systems := slices.Clone(r.systems)
		if trial%2 == 1 {
			slices.Reverse(systems)
		}

		numbers, err := run(ctx, systems, trial)
		if err != nil {
			return fmt.Errorf("measure failover number %d: %w", trial+1, err)
		}
		for i, s := range systems {
			r.record(s, numbers[i])
		}
	}
	return nil
}

// A failover is the outage of a leader.
type failover struct {
	*outage
	sequential *load.Load
	allWrites  uint64 // acknowledged during the warm-up and the fault
}

// trial measures one failover on each system. It injects the fault into each leader in turn, and
// then repairs all systems concurrently.
func (c failoverCase) trial(ctx context.Context, systems []*system, trial int) ([]measure.Numbers, error) {
	var failovers []failover
	for _, s := range systems {
		// The leader has no clients, because they would measure their own failure detection.
		sequential := load.StartSequential(ctx, s.kvs(s.followers()), c.Deadline, s.ledger)
		defer sequential.Finish()

		run := faultRun{
			load:     s.writers(c.writers, writeTimeout+tripsOfPut*c.RTT, s.followers()...),
			warmUp:   c.warmUps[trial],
			disturb:  c.failLeader,
			duration: minFaultDuration,
		}
		if len(systems) > 1 {
			// Stop the load early, so that the next system's fault follows closely.
			run.duration = 0
		}

		before := s.ledger.Writes()
		o, err := run.strike(ctx, s)
		if err != nil {
			return nil, err
		}
		sequential.Stop()

		writes := s.ledger.Writes() - before
		failovers = append(failovers, failover{outage: o, sequential: sequential, allWrites: writes})
	}
	return c.finishAll(ctx, failovers)
}

// finishAll repairs the clusters concurrently, once the last fault has lasted long enough.
func (c failoverCase) finishAll(ctx context.Context, failovers []failover) ([]measure.Numbers, error) {
	failovers[len(failovers)-1].sleepUntil(ctx, minFaultDuration)

	numbers := make([]measure.Numbers, len(failovers))
	errs := task.Map(len(failovers), func(i int) (err error) {
		numbers[i], err = failovers[i].finish(ctx, c.Bound)
		return err
	})
	return numbers, errors.Join(errs...)
}

// failLeader injects the fault, and probes the other members until they accept a write.
func (c failoverCase) failLeader(ctx context.Context, o *outage) error {
	// The probes start first, because the cluster may recover before the injection returns.
	s := o.system
	probes := load.StartProbes(ctx, s.kvs(s.followers()), load.ProbeTimeout+tripsOfPut*c.RTT, s.ledger, o.first)
	defer probes.Finish()

	if err := o.inject(ctx, c.steps); err != nil {
		return err
	}
	o.first.Await(ctx, c.Bound)
	probes.Finish()

	task.Sleep(ctx, afterwards)
	return nil
}

// finish repairs the cluster and returns the measurements.
func (f failover) finish(ctx context.Context, bound time.Duration) (measure.Numbers, error) {
	// Wait for the clients before repairing the fault. Otherwise the recovered leader would
	// complete requests that would have failed if it had stayed down.
	requests := f.sequential.Finish()

	survivors := f.system.statuses(ctx, f.system.followers())
	f.leaders.note(survivors)
	if err := f.repair(ctx); err != nil {
		return nil, err
	}

	n := f.numbers(survivors, bound)
	n["requests"] = float64(requests.Sent)
	n["failed"] = float64(requests.Failed)
	n["slowest_ms"] = measure.Millis(requests.Slowest)
	return n, nil
}

// numbers returns the metrics of the failover, given the survivors' statuses before the repair.
func (f failover) numbers(survivors []*clientv3.StatusResponse, bound time.Duration) measure.Numbers {
	n := measure.Numbers{
		"changes":    float64(f.leaders.changes()),
		"writes":     float64(f.allWrites),
		"terms":      0,
		"not_within": 0,
	}

	took, ok := f.first.Took()
	if !ok || took > bound {
		took = bound
		n["not_within"] = 1
	}
	n["ms"] = measure.Millis(took)

	if term, _ := maxTerm(survivors); term > f.before.term {
		n["terms"] = float64(term - f.before.term)
	}
	return n
}
