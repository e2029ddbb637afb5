package nemesis

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/timeline"
)

// A Play describes a run of a timeline on a real cluster.
//
// Injections proceed concurrently, so that a slow one does not delay the others. An injection waits only
// until its victims' earlier faults that [timeline.Fault.Excludes] it are healed.
type Play struct {
	// Scene must have the equipment that [Needs] returns. Its hosts may be in any order, and their
	// members must be named m1, m2 and so on, except in an [ExistingScene].
	// Its Duration and Seed are not used.
	Scene    *Scene
	Timeline timeline.Timeline
	Duration time.Duration
	Seed     uint64
	// FirstLeader, if not empty, names the member that Run makes the leader before the timeline starts.
	FirstLeader string

	// Report, if not nil, receives all events. It is called by one goroutine at a time, and delays
	// all injections until it returns.
	Report func(Event)
}

// A Stage is a point in the course of a timeline or of an injection.
type Stage int

// An injection that has begun passes all stages from Beginning to Ended in order, even if it fails.
const (
	Started    Stage = iota + 1 // the cluster has a leader, and the timeline starts
	Beginning                   // a fault is about to be applied
	Applied                     // the fault is in force
	TookEffect                  // the wait for evidence, such as a delayed sync, is over
	Ending                      // the fault is about to be healed
	Ended                       // the fault is healed, but its victims may not be ready yet
	Finished                    // the timeline is over, and the remaining faults are about to end
)

// An Event reports that a Stage has been reached.
type Event struct {
	Stage Stage
	// Injection is nil for Started and Finished. All events of an injection have the same pointer.
	Injection *timeline.Injection
	// At is the time since the start of the timeline, and Term the highest term reported so far.
	At   time.Duration
	Term uint64
	// Leader is set for Started. It returns the current leader or timeline.NoMember, and any goroutine
	// may call it until the timeline has finished.
	Leader func() int

	// Observed describes the evidence for TookEffect and Ended. It is valid only if Err is nil.
	Observed string
	// Err is the reason why Applied, TookEffect or Ended has failed. If only TookEffect fails, as when a
	// stall ends before the next sync, the timeline continues.
	Err error
	// Down lists the members that the faults may keep from running until the next event.
	Down []*cluster.Member
}

// An Outcome describes a timeline up to its end, before the remaining faults are healed.
type Outcome struct {
	// Missed is the number of injections that have not begun, because they had no victim in time.
	Missed int
	// Elections holds the times at which a member first reported a leader in a new term, to within 5 ms.
	Elections []time.Duration
	// Terms is the increase of the term.
	Terms uint64
	// Led reports whether the cluster had a leader that responded at the end.
	Led bool
}

// Run waits for a leader and plays the timeline. It stops early if ctx is done, or if a fault cannot be
// applied or healed. In any case it heals all faults, but does not wait for the cluster to recover.
func (p Play) Run(ctx context.Context) (Outcome, error) {
	d, err := newDriver(p)
	if err != nil {
		return Outcome{}, err
	}

	var polls sync.WaitGroup
	defer polls.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	var clients []*clientv3.Client
	for member, h := range d.hosts {
		client, release, err := h.connect()
		if err != nil {
			return Outcome{}, err
		}
		clients = append(clients, client)
		polls.Go(func() {
			defer release()
			d.watcher.poll(ctx, member, client)
		})
	}

	if err := MoveLeader(ctx, clients, p.FirstLeader); err != nil {
		return Outcome{}, err
	}
	return d.run(ctx)
}

// A driver performs the actions of a timeline.Player.
type driver struct {
	Play
	hosts       []Host // by the timeline's numbers of the members
	watcher     *watcher
	network     *network
	nominations chan nomination
	start       time.Time
	stop        context.CancelFunc // ends the timeline

	// The goroutine that calls run owns these fields.
	player       *timeline.Player
	strikes      []*strike     // includes all that are not healed
	linksChanged chan struct{} // closed when the latest change of the links is complete

	running sync.WaitGroup
	lagged  sync.Once    // reports that the commands of an existing cluster are too slow
	skipped atomic.Int64 // strikes that were over before their victims were free

	mu   sync.Mutex // guards the following fields, and serializes the calls of Report
	down []bool     // by member
	errs []error
}

func newDriver(p Play) (*driver, error) {
	size := len(p.Scene.Hosts)
	if err := p.Timeline.Validate(size, p.Duration); err != nil {
		return nil, err
	}
	hosts, err := p.numberHosts()
	if err != nil {
		return nil, err
	}

	// CommandsFor has checked the timeline of an existing cluster.
	if p.Scene.control == nil {
		if err := CheckPlayable(p.Timeline, p.Scene.equipment); err != nil {
			return nil, err
		}
	}

	return &driver{
		Play:        p,
		hosts:       hosts,
		watcher:     newWatcher(hosts, p.Scene.control),
		network:     &network{scene: p.Scene, crashed: map[int]bool{}},
		nominations: make(chan nomination),
		down:        make([]bool, size),
	}, nil
}

// numberHosts returns the hosts of m1, m2 and so on. An existing cluster with other names keeps its order.
func (p Play) numberHosts() ([]Host, error) {
	var hosts []Host
	for member := range p.Scene.Hosts {
		name := timeline.MemberName(member)
		i := slices.IndexFunc(p.Scene.Hosts, func(h Host) bool { return h.name() == name })
		switch {
		case i >= 0:
			hosts = append(hosts, p.Scene.Hosts[i])
		case p.Scene.control != nil:
			return p.Scene.Hosts, nil
		default:
			return nil, fmt.Errorf("cannot play a timeline without the member %s: use a new cluster", name)
		}
	}
	return hosts, nil
}

func (d *driver) run(ctx context.Context) (Outcome, error) {
	first, err := d.watcher.awaitLeader(ctx)
	if err != nil {
		return Outcome{}, err
	}
	d.player = timeline.NewPlayer(timeline.Config{
		Timeline: d.Timeline,
		Members:  len(d.hosts),
		Duration: d.Duration,
		Leader:   first.leader,
		Seed:     d.Seed,
	})

	playing, stop := context.WithCancel(ctx)
	d.stop = stop
	if slices.ContainsFunc(d.Timeline, func(s timeline.Step) bool { return s.Target.HasNominee() }) {
		d.fail(d.followLogs(playing))
	}

	d.start = time.Now()
	d.report(Event{Stage: Started, Leader: func() int { return d.watcher.leadership().leader }})
	for now := d.now(); now < d.Duration && playing.Err() == nil; now = d.now() {
		d.perform(ctx, d.player.Advance(now, d.watcher.leadership().leader))
		d.awaitDeadline(playing)
	}
	last := d.watcher.leadership()
	d.report(Event{Stage: Finished})

	stop()
	d.perform(ctx, d.player.Finish())
	d.running.Wait()

	outcome := Outcome{
		Missed: d.player.Missed() + int(d.skipped.Load()),
		Terms:  last.term - first.term,
		Led:    last.responds,
	}
	for _, at := range last.elections[len(first.elections):] {
		outcome.Elections = append(outcome.Elections, at.Sub(d.start))
	}
	return outcome, errors.Join(append(d.errs, context.Cause(ctx))...)
}

func (d *driver) now() time.Duration { return time.Since(d.start) }

// awaitDeadline waits until the player may have actions, or the timeline is over.
func (d *driver) awaitDeadline(ctx context.Context) {
	deadline := min(d.player.Deadline(), d.Duration)
	select {
	case <-time.After(deadline - d.now()):
	case n := <-d.nominations:
		d.player.Reached(d.now(), n.member, n.phase)
	case <-ctx.Done():
	}
}

// perform starts the actions, and does not wait for them.
func (d *driver) perform(ctx context.Context, actions []timeline.Action) {
	var onNetwork []timeline.Action
	for _, a := range actions {
		switch {
		case a.Fault.OnNetwork():
			onNetwork = append(onNetwork, a)
		case a.End:
			d.endStrike(a.Injection)
		default:
			d.beginStrike(ctx, a.Injection)
		}
	}

	if len(onNetwork) > 0 {
		d.changeLinks(ctx, onNetwork)
	}
}

// report completes an event and passes it to the caller.
func (d *driver) report(e Event) {
	if d.Report == nil {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()

	if e.Injection != nil {
		if d.methodOf(e.Injection.Step).stops {
			for _, member := range e.Injection.Members {
				d.down[member] = e.Stage != Ended
			}
		}
	}
	for member, h := range d.hosts {
		if d.down[member] {
			e.Down = append(e.Down, h.Member)
		}
	}

	e.At = d.now()
	e.Term = d.watcher.leadership().term
	d.Report(e)
}

// fail ends the timeline with an error. It does nothing if err is nil.
func (d *driver) fail(err error) {
	if err == nil {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()

	d.errs = append(d.errs, err)
	d.stop()
}
