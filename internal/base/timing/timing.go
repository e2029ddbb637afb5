package timing

import (
	"cmp"
	"math"
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/internal/base/tokenbucket"
)

// Postponements limits how often a timer is moved to a later time.
//
// On an idle member most deadlines are postponed before they expire, for example by the answer to a
// heartbeat. Postponing the timer too avoids needless wake-ups, which dominate the cost of an idle
// member. Without the limit, a loaded member would reset the timer for every message. The burst covers
// the messages of one heartbeat or write, which take much less than the interval.
var Postponements = tokenbucket.Limit{Interval: 5 * time.Millisecond, Burst: 12}

// Alarm is a timer for the deadline of a state machine, which may change with every input. The
// caller must hold the state machine's lock when calling any method, but not when receiving from C.
// Times are offsets from the start of the state machine's clock.
type Alarm struct {
	C         <-chan time.Time
	begin     time.Time // start of the state machine's clock
	timer     *time.Timer
	at        time.Duration     // when the timer fires
	postponed tokenbucket.State // see Postponements
}

// NewAlarm returns an Alarm that fires immediately, for a clock that started at begin.
func NewAlarm(begin time.Time) *Alarm {
	t := time.NewTimer(0)
	return &Alarm{C: t.C, begin: begin, timer: t, at: math.MinInt64}
}

// Set arranges for the alarm to fire at due or earlier. A caller that passes every new deadline to
// Set is never woken late. The value of now may be slightly out of date.
func (a *Alarm) Set(due, now time.Duration) {
	// If the timer has fired, the caller is about to wake up and call Set again.
	canPostpone := a.at > now && now >= Postponements.Next(a.postponed)
	switch {
	case due < a.at:
	// An earlier deadline always moves the timer.
	case due > a.at && canPostpone:
		a.postponed = Postponements.Take(a.postponed, now)
	default:
		return
	}

	a.at = due
	a.timer.Reset(max(due-time.Since(a.begin), 0))
}

// Fired records that the alarm has fired. Call it after receiving from C, before processing expired
// deadlines and calling Set. An additional call only makes the next Set reset the timer.
func (a *Alarm) Fired() { a.at = math.MaxInt64 }

// Stop stops the timer.
func (a *Alarm) Stop() { a.timer.Stop() }

// Instant is a point in time that is safe for concurrent use. The zero value is unset. Comparisons
// use the monotonic clock, so changes to the wall clock do not affect them.
type Instant struct{ ns atomic.Int64 } // nanoseconds since origin, or zero if unset

var origin = time.Now()

func sinceOrigin(t time.Time) int64 {
	return cmp.Or(int64(t.Sub(origin)), 1) // Zero would mean unset.
}

// Set sets the instant to t.
func (i *Instant) Set(t time.Time) { i.ns.Store(sinceOrigin(t)) }

// Clear unsets the instant.
func (i *Instant) Clear() { i.ns.Store(0) }

// Get returns the instant and reports whether it is set.
func (i *Instant) Get() (t time.Time, ok bool) {
	ns := i.ns.Load()
	return origin.Add(time.Duration(ns)), ns != 0
}

// Within reports whether the instant is set and less than d in the past.
func (i *Instant) Within(d time.Duration) bool {
	t, ok := i.Get()
	return ok && time.Since(t) < d
}

// Due reports whether the instant is set and not after now. If so, Due unsets it, so that only one
// caller gets true.
func (i *Instant) Due(now time.Time) bool {
	ns := i.ns.Load()
	if ns == 0 || sinceOrigin(now) < ns {
		return false
	}
	return i.ns.CompareAndSwap(ns, 0)
}

// Every reports whether the instant is unset or at least d before now. If so, Every sets it to now,
// so that at most one caller gets true in each interval d.
func (i *Instant) Every(now time.Time, d time.Duration) bool {
	ns := i.ns.Load()
	next := sinceOrigin(now)
	if ns != 0 && next-ns < int64(d) {
		return false
	}
	return i.ns.CompareAndSwap(ns, next)
}
