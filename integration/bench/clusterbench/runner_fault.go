package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/integration/rig/task"
	"github.com/raftdv/dv/integration/rig/timeline"
)

const (
	// warmBound is how long a warm-up may be extended while it waits for the first acknowledged
	// write, for which it looks every warmPollEvery.
	warmBound     = 10 * time.Second
	warmPollEvery = 2 * time.Millisecond
)

// A faultRun disturbs a cluster while clients write. The fields are in the order of the run's
// phases. Only load and disturb are required.
type faultRun struct {
	load load.Loop
	// leadIn is how long the load runs before anything is expected of it.
	leadIn time.Duration
	// warmUp is how long the load then runs to establish the normal rate of writes. The run fails
	// if none is acknowledged, unless mayStarve is set.
	warmUp    time.Duration
	mayStarve bool

	// disturb injects the fault. The measurement begins with the call, and ends when disturb has
	// returned and the duration has elapsed.
	disturb  func(context.Context, *outage) error
	duration time.Duration
	// acked is called concurrently for each write during the measurement, with the time since the
	// measurement began.
	acked func(client int, elapsed time.Duration)
	// poll makes the runner ask all members for their leader during the measurement, so that it
	// also counts short-lived ones. The responses are passed to polled.
	poll   bool
	polled func([]*clientv3.StatusResponse)

	// healUnderLoad heals the fault before the load stops.
	healUnderLoad bool
}

// An outage is the state and the outcome of a faultRun.
type outage struct {
	system *system
	// faultRun.disturb sets injection if it plays a timeline, and undo for any other fault.
	injection *nemesis.Injection
	undo      func(context.Context) error

	// These fields describe the moment before the fault.
	begin        time.Time
	before       leadership
	writesBefore uint64
	rateBefore   float64 // writes per second during the warm-up

	first   *load.FirstWrite
	gaps    *load.Gaps
	leaders leaders // until the cluster is stable again

	// These fields are set when the measurement ends.
	end        time.Time
	writes     uint64
	failed     int // includes the warm-up
	longestGap time.Duration
}

// run disturbs a stable cluster, heals it, and waits until it is stable again.
func (r faultRun) run(ctx context.Context, s *system) (*outage, error) {
	o, err := r.strike(ctx, s)
	if err != nil {
		return nil, err
	}
	return o, o.repair(ctx)
}

// strike is the first half of run, which ends when the load stops. The second is outage.repair.
func (r faultRun) strike(ctx context.Context, s *system) (*outage, error) {
	var measuring atomic.Pointer[outage]
	running := r.load.Start(ctx, func(write load.Result) {
		if o := measuring.Load(); o != nil {
			r.observe(o, write)
		}
	})
	defer running.Finish()

	o, err := r.prepare(ctx, s)
	if err != nil {
		return nil, err
	}

	measuring.Store(o)
	err = r.measure(ctx, o)
	o.endMeasurement()
	measuring.Store(nil)
	o.failed = running.Requests().Failed

	// A fault that has failed halfway must be healed too, because it may keep acting.
	if err != nil || r.healUnderLoad {
		err = errors.Join(err, o.heal(ctx))
	}
	return o, err
}

// prepare waits for the load to warm up, and returns an outage that begins now.
func (r faultRun) prepare(ctx context.Context, s *system) (*outage, error) {
	o := &outage{system: s}
	task.Sleep(ctx, r.leadIn)

	if r.warmUp > 0 {
		rate, err := s.warm(ctx, r.warmUp)
		if err != nil && !r.mayStarve {
			return nil, err
		}
		o.rateBefore = rate
	}

	o.before = s.leadership
	o.leaders = leaders{s.term: true}
	o.writesBefore = s.ledger.Writes()

	// The clock starts last, so that the preparation does not count as part of a failover.
	o.begin = time.Now()
	o.first = load.NewFirstWrite(o.begin, s.term)
	o.gaps = load.NewGaps(o.begin)
	return o, nil
}

// measure injects the fault, and returns when the measurement is over.
func (r faultRun) measure(ctx context.Context, o *outage) error {
	if r.poll {
		stop := task.Start(ctx, func(ctx context.Context) { r.pollLeaders(ctx, o) })
		defer stop()
	}

	if err := r.disturb(ctx, o); err != nil {
		return err
	}
	o.sleepUntil(ctx, r.duration)
	return context.Cause(ctx)
}

func (r faultRun) observe(o *outage, write load.Result) {
	o.first.Observe(write)
	o.gaps.Observe(write)
	if r.acked != nil && write.Err == nil {
		r.acked(write.Client, write.Done.Sub(o.begin))
	}
}

// pollLeaders records the leaders that the members report. It owns o.leaders until ctx is done.
func (r faultRun) pollLeaders(ctx context.Context, o *outage) {
	for ctx.Err() == nil {
		answers := o.system.statuses(ctx, o.system.cluster.Members())
		o.leaders.note(answers)
		if r.polled != nil {
			r.polled(answers)
		}
		task.Sleep(ctx, pollEvery)
	}
}

// inject injects a fault, and arranges for it to be healed.
func (o *outage) inject(ctx context.Context, steps timeline.Timeline) (err error) {
	o.injection, err = o.system.inject(ctx, steps)
	return err
}

// sleepUntil waits until the measurement has lasted for the given time, or until ctx is done.
func (o *outage) sleepUntil(ctx context.Context, elapsed time.Duration) {
	task.Sleep(ctx, time.Until(o.begin.Add(elapsed)))
}

// endMeasurement fixes the number of writes and the longest gap.
func (o *outage) endMeasurement() {
	o.end = time.Now()
	o.writes = o.system.ledger.Writes() - o.writesBefore
	o.longestGap = o.gaps.Longest(o.end)
}

// heal undoes the fault. Later calls do nothing.
func (o *outage) heal(ctx context.Context) error {
	if undo := o.undo; undo != nil {
		o.undo = nil
		return undo(ctx)
	}
	_, err := o.injection.Heal()
	return err
}

// repair heals the fault, and waits until the cluster is stable again.
func (o *outage) repair(ctx context.Context) error {
	if err := errors.Join(o.heal(ctx), context.Cause(ctx)); err != nil {
		return err
	}

	later, err := o.system.settle(ctx)
	maps.Copy(o.leaders, later)
	return err
}

// terms returns the increase of the term from the fault until the end of the repair.
func (o *outage) terms() uint64 {
	return o.system.term - o.before.term
}

// warm waits for the duration d, and then until at least one write has been acknowledged, which can
// take longer on a busy machine. It returns the number of writes per second.
func (s *system) warm(ctx context.Context, d time.Duration) (rate float64, err error) {
	begin := time.Now()
	before := s.ledger.Writes()
	task.Sleep(ctx, d)

	limit := d + warmBound
	for s.ledger.Writes() == before {
		if err := context.Cause(ctx); err != nil {
			return 0, err
		}
		if time.Since(begin) > limit {
			return 0, fmt.Errorf("no write was acknowledged within %v before the fault: the cluster is unhealthy",
				limit)
		}
		task.Sleep(ctx, warmPollEvery)
	}
	return float64(s.ledger.Writes()-before) / time.Since(begin).Seconds(), nil
}

// every calls f at once and then at the given interval, until ctx is done.
func every(ctx context.Context, interval time.Duration, f func()) {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()

	for ctx.Err() == nil {
		f()
		select {
		case <-ctx.Done():
		case <-ticker.C:
		}
	}
}
