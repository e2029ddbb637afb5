package mvcc

import "time"

// dvMinPoll is how soon a loop first looks again at watchers whose clients have not yet taken their last response.
// The interval doubles up to watchResyncPeriod.
const dvMinPoll = time.Millisecond

// A dvCatchUp serves the watchers that lag behind the store, in place of syncWatchersLoop. See
// docs/design/etcd-patch.md#lagging-watchers.
//
// It has one loop for the watchers that lack at most one batch of revisions, and one for the others, so that a lock
// does not wait for the scan of a long history.
type dvCatchUp struct {
	*watchableStore
	checked *DVStore // nil without the data check
	repeats dvRepeats

	near chan struct{} // wakes the loop for the former
	far  chan struct{} // wakes the loop for the latter
}

// dvStart starts the goroutines that New would start.
func (s *watchableStore) dvStart(checked *DVStore) {
	c := &dvCatchUp{watchableStore: s, checked: checked, near: make(chan struct{}, 1), far: make(chan struct{}, 1)}
	s.dvCatchUp = c

	s.wg.Go(func() { c.run(c.near) })
	s.wg.Go(func() { c.run(c.far) })
	s.wg.Add(1)
	go s.syncVictimsLoop()
}

// wake announces a lagging watcher. c is nil in a store that New has created.
func (c *dvCatchUp) wake() {
	if c == nil {
		return
	}

	for _, loop := range []chan struct{}{c.near, c.far} {
		select {
		case loop <- struct{}{}:
		default:
		}
	}
}

// run is the loop that the given channel wakes.
func (c *dvCatchUp) run(woken chan struct{}) {
	tick := time.Now() // when etcd's loop would next serve every watcher
	idle := true
	var window dvReplayWindow
	for poll := dvMinPoll; ; {
		if missed := time.Since(tick); idle && missed >= 0 {
			tick = tick.Add(missed.Truncate(watchResyncPeriod) + watchResyncPeriod)
		}

		now := time.Now()
		p := dvPass{dvCatchUp: c, distant: woken == c.far, hurried: now.Before(tick), onlyReplays: now.Before(window.until)}
		p.run()
		idle = p.lagging == 0

		// As in etcd, the passes continue while watchers had to be left out, and others have ceased to lag.
		if !p.hurried && !(p.leftOut && p.finished) {
			tick = time.Now().Add(watchResyncPeriod)
		}

		window.note(&p)
		if p.served {
			if !idle {
				c.wake() // The next pass may belong to either loop.
			}

			// As in etcd, other work gets as much time as the pass has taken.
			time.Sleep(min(p.worked, watchResyncPeriod))
		}

		var again <-chan time.Time
		if !idle {
			again = time.After(min(poll, time.Until(tick)))
		}
		select {
		case <-woken:
			poll = dvMinPoll
		case <-again:
			poll = min(2*poll, watchResyncPeriod)
		case <-c.stopc:
			return
		}
	}
}

// A dvReplayWindow gives the watchers with full batches a loop to themselves after a long scan, for as long as that
// has taken. Writes continue during a scan, so a watcher that got only one batch for each could fall behind for good.
type dvReplayWindow struct {
	owed  time.Duration
	until time.Time
}

// note records a pass that has ended.
func (w *dvReplayWindow) note(p *dvPass) {
	if !p.replays {
		*w = dvReplayWindow{}
		return
	}
	if p.onlyReplays {
		return
	}

	if p.worked > watchResyncPeriod {
		w.owed += p.worked
	}

	// Only a tick opens a window, or the watchers that cannot be hurried might never get their turn.
	if !p.hurried {
		*w = dvReplayWindow{until: time.Now().Add(w.owed)}
	}
}
