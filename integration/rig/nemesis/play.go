package nemesis

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/raftdv/dv/integration/rig/timeline"
)

// A Play describes a run of a timeline on a real cluster.
//
// Injections proceed concurrently, so that a slow one does not delay the others. An injection waits only
// until its victims' earlier faults that [timeline.Fault.Excludes] it are healed.
type Play struct {
	Scene    *Scene
	Timeline timeline.Timeline
	Duration time.Duration
	Seed     uint64
	// FirstLeader, if not empty, names the member that Run makes the leader before the timeline starts.
	FirstLeader string

	// Report receives all events. It is called by one goroutine at a time, and delays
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
	// Victims is set for Beginning, to the result of [timeline.Injection.Targets].
	Victims []string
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
}

// record adds the event to the records of its timeline.
func (e Event) record(r *timeline.Recorder) {
	switch e.Stage {
	case Beginning:
		r.Begin(e.Injection, e.At, e.Victims)
	case TookEffect:
		r.Effect(e.Injection, e.Observed, e.Err)
	case Ended:
		r.End(e.Injection, e.At, e.Observed, e.Err)
	}
}

// An Outcome describes a timeline up to its end, before the remaining faults are healed.
type Outcome struct {
	// Faults holds the records of all injections. It is set even if the timeline has stopped early.
	Faults []timeline.Record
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
	var polls sync.WaitGroup
	defer polls.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	w := newWatcher(p.Scene)
	for member := range p.Scene.size {
		polls.Go(func() { w.poll(ctx, member) })
	}
	if err := p.Scene.MoveLeader(ctx, p.FirstLeader); err != nil {
		return Outcome{}, err
	}
	return p.run(ctx, w)
}

// run plays the timeline with the leaders that a watcher reports.
func (p Play) run(ctx context.Context, w *watcher) (Outcome, error) {
	first, err := w.awaitLeader(ctx)
	if err != nil {
		return Outcome{}, err
	}

	var recorder timeline.Recorder
	last := first
	d := newDriver(p)
	d.leader = func() int { return w.leadership().leader }
	d.Report = func(e Event) {
		now := w.leadership()
		if e.Stage == Finished {
			last = now
		}
		e.Term = now.term
		e.record(&recorder)
		p.Report(e)
	}
	err = errors.Join(d.play(ctx, ctx, nil), context.Cause(ctx))
	faults := recorder.Records(p.Timeline, p.Duration)
	if err != nil {
		return Outcome{Faults: faults}, err
	}

	outcome := Outcome{
		Faults: faults,
		Terms:  last.term - first.term,
		Led:    last.responds,
	}
	for _, at := range last.elections[len(first.elections):] {
		outcome.Elections = append(outcome.Elections, at.Sub(d.start))
	}
	return outcome, nil
}

// A driver performs the actions of a timeline.Player.
type driver struct {
	Play
	leader      func() int
	nominations chan nomination
	start       time.Time
	stop        context.CancelFunc // ends the timeline
	results     Results

	// The goroutine that calls play owns these fields.
	player       *timeline.Player
	strikes      []*strike     // includes all that are not healed
	linksChanged chan struct{} // closed when the latest change of the links is complete

	running sync.WaitGroup
	lagged  sync.Once // reports that the commands of an existing cluster are too slow

	mu   sync.Mutex // guards errs, and serializes the calls of Report
	errs []error
}

func newDriver(p Play) *driver { return &driver{Play: p, nominations: make(chan nomination)} }

// check returns an error unless the timeline can be played on the scene.
func (d *driver) check() error {
	if err := d.Timeline.Validate(d.Scene.size, d.Duration); err != nil {
		return err
	}

	// CommandsFor has checked the timeline of an existing cluster.
	if s := d.Scene.site; s != nil && !s.Config.Needs.Has(Needs(d.Timeline)) {
		return fmt.Errorf("cannot inject %v: open the site with the equipment that Needs returns", d.Timeline)
	}
	return CheckPlayable(d.Timeline)
}

// play plays the timeline until it is over or playing is done, and then ends all faults. The argument followers is
// as in timeline.Config.
func (d *driver) play(ctx, playing context.Context, followers []int) error {
	if err := d.check(); err != nil {
		return err
	}
	d.player = timeline.NewPlayer(timeline.Config{
		Timeline:  d.Timeline,
		Members:   d.Scene.size,
		Duration:  d.Duration,
		Leader:    d.leader(),
		Followers: followers,
		Seed:      d.Seed,
	})

	// A scene that is closed interrupts what its faults still do in the background.
	ctx, abandon := context.WithCancel(ctx)
	defer abandon()
	defer context.AfterFunc(d.Scene.closed, abandon)()

	playing, d.stop = context.WithCancel(playing)
	if d.Timeline.HasNominee() {
		d.fail(d.followLogs(playing))
	}

	d.start = time.Now()
	d.report(Event{Stage: Started, Leader: d.leader})
	for now := d.now(); now < d.Duration && playing.Err() == nil; now = d.now() {
		d.perform(ctx, d.player.Advance(now, d.leader()))
		d.awaitDeadline(playing)
	}
	d.report(Event{Stage: Finished})

	d.stop()
	d.perform(ctx, d.player.Finish())
	d.running.Wait()
	return errors.Join(d.errs...)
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

func (d *driver) report(e Event) {
	d.mu.Lock()
	defer d.mu.Unlock()

	e.At = d.now()
	if e.Stage == Beginning {
		e.Victims = e.Injection.Targets(d.Scene.name)
	}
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
