package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/existing"
	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/integration/rig/task"
	"github.com/raftdv/dv/integration/storm/presets"
)

const (
	// gapProbeEvery is the interval between the writes that measure a gap, and thus its resolution.
	gapProbeEvery = 5 * time.Millisecond
	// gapProbeTimeout allows for slow disks and distant members. No probe waits for another.
	gapProbeTimeout = time.Second
	// calmTime is how long the gaps are measured before a fault. Together with settleFor, it outlasts the
	// three seconds in which a restarted member of etcd-dv is slow to suspect its peers.
	calmTime = 1500 * time.Millisecond
)

// existingFailoverMetrics is like FailoverMetrics. The moment at which a command takes effect on another host is
// unknown, so the outage is the longest gap between two acknowledged writes.
var existingFailoverMetrics = []measure.Metric{
	{Name: "gap_ms", Title: "Longest time without an acknowledged write", Less: true},
	{Name: "gap_max_ms", Of: "gap_ms", Stat: "max"},
	{Name: "calm_gap_ms"},
	{Name: "slowest_ms", Title: "Slowest request of a sequential client", Less: true},
	{Name: "failed", Stat: "sum"},
	{Name: "requests", Stat: "sum"},
	{Name: "terms", Stat: "sum"},
}

// ExistingFailover returns the benchmark of [RunFailover] for an existing cluster. It uses only the fields
// Faults, Trials, Bound and Deadline of cfg, and fills in plan.Faults, plan.Targets and plan.Longest.
func ExistingFailover(cfg FailoverConfig, plan existing.FaultPlan) (ExistingBenchmark, error) {
	errs := cfg.validateTrials()
	for _, name := range cfg.Faults {
		steps := presets.Named(name).Timeline(minMembers)
		faults, err := nemesis.CommandsFor("--fault="+name, steps, plan.Commands)
		errs = append(errs, err)
		plan.Faults = append(plan.Faults, faults...)
		for _, step := range steps {
			plan.Targets = append(plan.Targets, step.Name())
		}
	}
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	plan.Longest = max(cfg.Bound, minFaultDuration) + cfg.Deadline

	return func(ctx context.Context, r *existingRun) error {
		control, err := r.cluster.Control(ctx, plan)
		if err != nil {
			return err
		}
		return existingFailover{existingRun: r, cfg: cfg, scene: nemesis.ExistingScene(r.cluster, control)}.run(ctx)
	}, nil
}

// An existingFailover measures the failovers of an existing cluster.
type existingFailover struct {
	*existingRun
	cfg   FailoverConfig
	scene *nemesis.Scene
}

func (f existingFailover) run(ctx context.Context) error {
	for _, name := range f.cfg.Faults {
		sample := measure.Sample{
			Name:    "failover " + name,
			Setting: fmt.Sprintf("--deadline=%v", f.cfg.Deadline),
			Metrics: existingFailoverMetrics,
		}
		trial := func() (measure.Numbers, error) { return f.trial(ctx, presets.Named(name)) }
		if err := f.row(ctx, sample, f.cfg.Trials, trial); err != nil {
			return err
		}
	}
	return nil
}

// trial measures one failover, and waits until the cluster is stable again.
func (f existingFailover) trial(ctx context.Context, fault presets.Preset) (measure.Numbers, error) {
	before, err := f.awaitCalm(ctx, 0)
	if err != nil {
		return nil, err
	}
	n, err := f.failLeader(ctx, fault, before)
	if err != nil {
		return nil, err
	}
	after, err := f.cluster.AwaitStable(ctx, settleFor)
	if err != nil {
		return nil, err
	}

	f.calm.resume(after.Term, time.Now())
	n["terms"] = float64(after.Term - before.Term)
	return n, nil
}

// failLeader injects the fault while clients use the followers, and heals it.
func (f existingFailover) failLeader(
	ctx context.Context, fault presets.Preset, before existing.Leadership,
) (_ measure.Numbers, err error) {
	order := nemesis.Order(before.Leader, len(f.clients))
	var followers []clientv3.KV
	for _, i := range order[1:] {
		followers = append(followers, f.clients[i])
	}

	sequential := load.StartSequential(ctx, followers, f.cfg.Deadline, f.ledger)
	defer sequential.Finish()
	probes := f.startProbes(ctx, followers)
	defer probes.Finish()

	task.Sleep(ctx, calmTime+rand.N(maxPhase))
	calmGap := probes.takeGap()
	if probes.sawTermAfter(before.Term) {
		return nil, fmt.Errorf("%w: the leader has changed before the fault", errDisturbed)
	}
	f.calm.observe(before.Term, time.Now())

	injection, err := f.scene.Inject(ctx, fault.Timeline(len(order)), order, before.Term)
	defer func() {
		_, healErr := injection.Heal()
		err = errors.Join(err, healErr)
	}()
	if err != nil {
		return nil, err
	}

	earliestRepair := time.Now().Add(minFaultDuration)
	if !probes.awaitTermAfter(ctx, before.Term, f.cfg.Bound) {
		return nil, fmt.Errorf("no new leader has acknowledged a write within %v: check the members' logs, "+
			"or raise --bound", f.cfg.Bound)
	}
	gap := probes.takeGap()
	probes.Finish()

	// The clients finish before the repair, because the old leader could complete their requests.
	task.Sleep(ctx, time.Until(earliestRepair))
	requests := sequential.Finish()

	return measure.Numbers{
		"gap_ms":      measure.Millis(gap),
		"calm_gap_ms": measure.Millis(calmGap),
		"slowest_ms":  measure.Millis(requests.Slowest),
		"failed":      float64(requests.Failed),
		"requests":    float64(requests.Sent),
	}, nil
}

// gapProbes are writes on a fixed schedule, whose acknowledgments show when the cluster was available.
type gapProbes struct {
	*load.Load
	gaps  atomic.Pointer[load.Gaps]
	first atomic.Pointer[load.FirstWrite] // nil until awaitTermAfter
	term  atomic.Uint64                   // of the latest acknowledgment
}

func (f existingFailover) startProbes(ctx context.Context, kvs []clientv3.KV) *gapProbes {
	loop := load.Open{Timeout: gapProbeTimeout, MaxInFlight: 2 * int(gapProbeTimeout/gapProbeEvery)}
	for _, kv := range kvs {
		loop.Clients = append(loop.Clients, load.Insert(kv, f.ledger))
	}
	sent := 0
	loop.Next = func() (int, time.Duration) {
		sent++
		return sent % len(kvs), gapProbeEvery
	}

	p := new(gapProbes)
	p.gaps.Store(load.NewGaps(time.Now()))
	p.Load = loop.Start(ctx, p.observe)
	return p
}

func (p *gapProbes) observe(write load.Result) {
	if write.Err != nil {
		return
	}

	p.term.Store(write.Term)
	p.gaps.Load().Observe(write)
	if first := p.first.Load(); first != nil {
		first.Observe(write)
	}
}

// takeGap returns the longest gap since its last call.
func (p *gapProbes) takeGap() time.Duration {
	now := time.Now()
	return p.gaps.Swap(load.NewGaps(now)).Longest(now)
}

func (p *gapProbes) sawTermAfter(term uint64) bool { return p.term.Load() > term }

// awaitTermAfter reports whether a write that begins after the call is acknowledged in a later term in time.
func (p *gapProbes) awaitTermAfter(ctx context.Context, term uint64, bound time.Duration) bool {
	first := load.NewFirstWrite(time.Now(), term)
	p.first.Store(first)
	first.Await(ctx, bound)

	_, found := first.Took()
	return found
}
