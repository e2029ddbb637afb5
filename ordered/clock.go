package ordered

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
)

// A stamp that is too far ahead of this member's clock is refused, so that one bad clock does not
// set all others off.
//
// What a port says of its clock's error is not used: kernels report 0 where they know nothing.
//
// This member's own clock may be the wrong one. Or the group's
// time is ahead of all clocks, because those were wrong once and have been set since. A member that
// was there at that time has it on its disk (barrier.Core.PriorLease). Others go by what most of
// the members have reached.

// clock converts Instant.Mono to the fabric's time.
type clock struct {
	offset   int64         // largest difference seen between the fabric's clock and Mono; or as the other members have it
	followAt time.Duration // until then it is not set to theirs again
}

// followEvery is how often at most a member takes the others' time for its own. Without a pause one clock that runs
// away would take all others with it, step by step. With it, that clock is soon too far ahead for all of them.
const followEvery = 5 * time.Second

func (c *clock) read(now *Instant) { c.offset = max(c.offset, now.Clock.Nanos-int64(now.Mono)) }

// ErrClockSkew: a stamp is further ahead than this member's clock allows.
var ErrClockSkew = errors.New("ordered: stamp is ahead of this member's clock")

// checkSkew refuses stamps that are more than MaxAhead beyond this member's time.
func (e *Endpoint) checkSkew(what string, s fabric.Timestamp) error {
	limit, now := e.cfg.MaxClockSkew, max(int64(e.now.Mono)+e.clock.offset, e.core.barrier.PriorReservation())
	isAhead := func() bool { return s.Time > now && (s.Time-now > int64(limit) || s.Time-now < 0) }
	if isAhead() && e.now.Mono >= e.clock.followAt {
		// A smaller difference could come from one bad clock that led the others there.
		if others := e.majorityTime(); others > now && others-now > int64(limit) {
			e.clock, now = clock{others - int64(e.now.Mono), e.now.Mono + followEvery}, others
		}
	}
	if !isAhead() {
		return nil
	}
	off := time.Duration(s.Time - e.now.Clock.Nanos) // how far one of the clocks is off
	return fmt.Errorf("%w: %s by %v, at most %v: that member's clock is ahead, set it and start its process again; "+
		"or this member's is behind, as it is when most others are refused for this: set it", ErrClockSkew, what, off, limit)
}

// majorityTime is a time that so many of the other voters have reached that no majority is possible
// without one of them, as their rows say. So no single member can make it up, unless there is only
// one other. It covers the voters that decide the next view: those of the view's configuration and
// those of the newest one.
func (e *Endpoint) majorityTime() int64 {
	b := e.core.barrier
	v, _ := b.View()
	return max(e.medianTime(b.Voters()), e.medianTime(v.Config.Voters), e.medianTime(v.Config.Outgoing))
}

// medianTime is the time that more than half of those voters have reached, this member aside.
func (e *Endpoint) medianTime(voters []fabric.MemberID) int64 {
	var times []int64
	for _, id := range voters {
		if p := e.peer(id); p != nil {
			times = append(times, p.latestTime)
		}
	}
	if len(times) == 0 {
		return 0
	}
	slices.Sort(times)
	return times[(len(times)-1)/2]
}
