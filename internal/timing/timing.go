package timing

import (
	"cmp"
	"math"
	"sync/atomic"
	"time"
)

// minPostponeInterval bounds how often an alarm is set for later. Deadlines of a member that
// idles are mostly of what comes before them, such as the next beat of a peer: an
// alarm that stayed where it was would wake somebody for nothing, and wake-ups are what
// an idle member costs. Under load it would be set anew with each message.
const minPostponeInterval = 5 * time.Millisecond

// Alarm is a timer for the deadline of a state machine, which inputs move. All calls
// but the wait for C are under the lock of the state machine; times are on its clock.
type Alarm struct {
	C         <-chan time.Time
	begin     time.Time // of its clock
	timer     *time.Timer
	at        time.Duration // what it is set for
	postponed time.Duration // when it was set for later last
}

// NewAlarm returns one that rings at once.
func NewAlarm(begin time.Time) *Alarm {
	t := time.NewTimer(0)
	return &Alarm{C: t.C, begin: begin, timer: t, at: math.MinInt64}
}

// Set has it ring when due, or earlier. Who calls it with each new deadline is never
// woken too late. now may be a moment ago.
func (a *Alarm) Set(due, now time.Duration) {
	switch {
	case due < a.at:
	case due > a.at && a.at > now && now-a.postponed >= minPostponeInterval:
		a.postponed = now
	default:
		return
	}
	a.at = due
	a.timer.Reset(max(due-time.Since(a.begin), 0))
}

// Fired is to be called by whoever C has woken, before it looks for what is due and
// calls Set.
func (a *Alarm) Fired() { a.at = math.MaxInt64 }

// Stop ends it.
func (a *Alarm) Stop() { a.timer.Stop() }

// Instant is a point in time that goroutines share, never if zero. Somebody may
// set the wall clock: an instant is compared by the monotonic one, as times that
// were never turned into a number are.
type Instant struct{ ns atomic.Int64 } // since origin

var origin = time.Now()

func sinceOrigin(t time.Time) int64 { return cmp.Or(int64(t.Sub(origin)), 1) }

func (i *Instant) Set(t time.Time) { i.ns.Store(sinceOrigin(t)) }

func (i *Instant) Clear() { i.ns.Store(0) }

func (i *Instant) Get() (t time.Time, ok bool) {
	ns := i.ns.Load()
	return origin.Add(time.Duration(ns)), ns != 0
}

// Within reports whether it was less than d ago.
func (i *Instant) Within(d time.Duration) bool {
	t, ok := i.Get()
	return ok && time.Since(t) < d
}

// Due reports, to one caller, that it has come; it never comes again then.
func (i *Instant) Due(now time.Time) bool {
	ns := i.ns.Load()
	return ns != 0 && sinceOrigin(now) >= ns && i.ns.CompareAndSwap(ns, 0)
}

// Every reports, to one caller in d, that it was longer than d ago, or never.
func (i *Instant) Every(now time.Time, d time.Duration) bool {
	ns, next := i.ns.Load(), sinceOrigin(now)
	return (ns == 0 || next-ns >= int64(d)) && i.ns.CompareAndSwap(ns, next)
}
