package clusterbench

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/nemesis"
)

// slotLen is the length of the time slots over which availability is computed. The cluster counts
// as available in a slot if it acknowledged a write during that slot.
const slotLen = 100 * time.Millisecond

// An experiment is a sequence of steps, such as link cuts, that is applied to a cluster while
// clients write.
type experiment struct {
	duration time.Duration
	clients  int   // number of clients per member that receives writes
	through  []int // indexes of the members that clients write through
	timeout  time.Duration
	steps    []timedStep
	repair   func(context.Context) error      // undoes all injected faults
	during   func(context.Context)            // if not nil, called halfway through the experiment
	seen     func([]*clientv3.StatusResponse) // if not nil, periodically receives the status responses of all members
}

// inject adds a step that injects f, and makes the experiment's repair heal it.
func (x *experiment) inject(at time.Duration, f nemesis.Fault, scene *nemesis.Scene) {
	x.steps = append(x.steps, timedStep{at: at, do: func(ctx context.Context) error {
		injection, err := f.Inject(ctx, scene)
		x.heals(injection)
		return err
	}})
}

// heals makes the experiment's repair heal a fault that has been injected.
func (x *experiment) heals(injection *nemesis.Injection) {
	x.repair = func(ctx context.Context) error {
		_, err := injection.Heal(ctx)
		return err
	}
}

// A timedStep is an action that runs at a fixed offset from the start of an experiment.
type timedStep struct {
	at time.Duration
	do func(context.Context) error
}

// An experimentResult holds the measurements of an experiment.
type experimentResult struct {
	warmUpErr      error         // set if no write was acknowledged before the experiment
	writes, failed uint64        // counted during the experiment
	longest        time.Duration // longest gap between acknowledged writes
	all            *availability
	each           []*availability // availability of each member that clients write through
	changes        int             // leader changes until the cluster was stable again
	terms          uint64
}

// availability records the time slots in which a write was acknowledged.
type availability struct {
	begin time.Time
	hit   []atomic.Bool
}

func newAvailability(d time.Duration) *availability {
	return &availability{hit: make([]atomic.Bool, d/slotLen)}
}

func (s *availability) note(at time.Time) {
	if i := at.Sub(s.begin) / slotLen; at.After(s.begin) && int(i) < len(s.hit) {
		s.hit[i].Store(true)
	}
}

func (s *availability) percent() float64 {
	n := 0
	for i := range s.hit {
		if s.hit[i].Load() {
			n++
		}
	}
	return 100 * float64(n) / float64(len(s.hit))
}

// memberIndexes returns the indexes of the leader and of the other members.
func (s *system) memberIndexes() (leader int, rest []int) {
	for i, m := range s.cluster.Members() {
		if m == s.view.leader {
			leader = i
		} else {
			rest = append(rest, i)
		}
	}
	return leader, rest
}

// runExperiment runs x under write load, undoes its steps, and waits until the cluster is stable
// again.
func (s *system) runExperiment(ctx context.Context, x *experiment) (r experimentResult, err error) {
	r.all = newAvailability(x.duration)
	var begun atomic.Bool
	var writes atomic.Uint64
	var g gaps
	var loads []*writers
	stop := func() {
		for _, w := range loads {
			w.stop()
		}
	}
	defer stop()
	members := s.cluster.Members()
	for _, i := range x.through {
		one := newAvailability(x.duration)
		r.each = append(r.each, one)
		loads = append(loads, startWriters(ctx, x.clients, s.kvs(members[i:i+1]), x.timeout, s.ledger, func(a ack) {
			if begun.Load() {
				r.all.note(a.done)
				one.note(a.done)
				g.note(a.done)
				writes.Add(1)
			}
		}))
	}
	r.warmUpErr = s.warm(ctx, warmUp)
	begin := time.Now()
	for _, e := range append(slices.Clone(r.each), r.all) {
		e.begin = begin
	}
	g.start(begin)
	begun.Store(true)
	seen := leaders{s.view.term: 1}
	if err := s.runSteps(ctx, x, begin, seen); err != nil {
		return r, err
	}
	r.longest, r.writes = g.end(time.Now()), writes.Load()
	begun.Store(false)
	for _, w := range loads {
		r.failed += w.failed.Load()
	}
	if err := errors.Join(x.repair(ctx), context.Cause(ctx)); err != nil {
		return r, err
	}
	stop()
	before := s.view.term
	later, err := s.settle(ctx)
	maps.Copy(seen, later)
	r.changes, r.terms = seen.changes(), s.view.term-before
	return r, err
}

// runSteps runs each step at its scheduled time, and records the leaders in seen until the
// experiment ends.
func (s *system) runSteps(ctx context.Context, x *experiment, begin time.Time, seen leaders) error {
	watched, cancel := context.WithCancel(ctx)
	var watch sync.WaitGroup
	defer watch.Wait()
	defer cancel()
	watch.Go(func() {
		for watched.Err() == nil {
			answers := s.statuses(watched, s.cluster.Members())
			seen.note(answers)
			if x.seen != nil {
				x.seen(answers)
			}
			pause(watched, watchEvery)
		}
	})
	if x.during != nil {
		watch.Go(func() {
			if pause(watched, time.Until(begin.Add(x.duration/2))); watched.Err() == nil {
				x.during(watched)
			}
		})
	}
	for _, st := range x.steps {
		pause(ctx, time.Until(begin.Add(st.at)))
		if err := st.do(ctx); err != nil {
			return err
		}
	}
	pause(ctx, time.Until(begin.Add(x.duration)))
	return nil
}
