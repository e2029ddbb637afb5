package election

import (
	"slices"
	"time"
)

// env holds what all parts of an Arbiter share: the settings, the clock and the output.
type env struct {
	base Config // the configuration passed to New
	cfg  Config // base, with its timeouts scaled to the measured round-trip time
	// mode is the effective mode, which is Off while there are no voters or a voter runs stock etcd.
	mode Mode

	now       time.Duration
	startedAt time.Duration

	output Output
}

// event reports ev at the current time. It drops the oldest event if too many have accumulated.
func (e *env) event(ev Event) {
	if len(e.output.Events) == maxEvents {
		e.output.Events = slices.Delete(e.output.Events, 0, 1)
	}

	ev.At = e.now
	e.output.Events = append(e.output.Events, ev)
}

// within reports whether less than d has passed since the time at. A time of 0 means never.
func (e *env) within(d, at time.Duration) bool {
	return at != 0 && e.now < at+d
}

// isTooSoon reports whether less than half a Backoff has passed since a member's previous request
// at the given time. Raft waits a full election timeout between requests, and a member that floods
// requests must not block the others.
func (e *env) isTooSoon(at time.Duration) bool {
	return e.within(e.cfg.Backoff/2, at)
}

// startTimeouts is how long a member abstains after it starts, in units of AttemptTimeout. It may
// have endorsed a nominee before the restart. The longest attempt lasts four timeouts, and another
// member may have begun it one timeout later.
const startTimeouts = 1<<maxTimeoutDoublings + 1

// justStarted reports whether an endorsement by this member's previous incarnation may still be
// binding.
func (e *env) justStarted() bool {
	return e.now < e.startedAt+startTimeouts*e.cfg.AttemptTimeout
}

// facts gives the parts that make decisions access to what the member knows. Through it, a part
// changes nothing but the output, its own fields of each peer and, in the scaler's case, cfg.
type facts struct {
	*env
	roster *roster
	raft   *localRaft
	leader *leadership
}

// earliest finds the first of several times that lies in the future.
type earliest struct {
	now time.Duration
	at  time.Duration
}

func (e *earliest) add(t time.Duration) {
	if t > e.now {
		e.at = min(e.at, t)
	}
}
