package endpoint

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
)

// The endpoint rejects timestamps that are too far ahead of the local clock, so that one faulty
// clock cannot advance the logical clocks of all members.
//
// The check ignores the clock error that the port reports, because kernels report 0 when the error
// is unknown.
//
// The local clock may itself be the wrong one. The group's logical time can also be ahead of all
// clocks, if the clocks were once wrong and have since been corrected. A member that was running
// then has that time on its disk (viewchange.Core.PriorReservation). Other members adopt the time that
// most voters have reached.

// clock converts Instant.Mono to the fabric's time.
type clock struct {
	// offset is added to Mono to obtain the fabric's time. It is the largest difference observed
	// between the two clocks, or was adopted from other members.
	offset   int64
	followAt time.Duration // earliest time at which the other members' time may be adopted again
}

// followEvery is the minimum interval between adoptions of the other members' time. Without this
// limit, a runaway clock could drag all members along in small steps. With it, that clock soon
// exceeds MaxClockSkew for all of them.
const followEvery = 5 * time.Second

// read updates the offset. If the fabric's clock steps back, the offset stays, so that timestamps
// that were acceptable remain so.
func (c *clock) read(now *Instant) {
	c.offset = max(c.offset, now.Clock.Nanos-int64(now.Mono))
}

// isAhead reports whether t is more than limit after now.
func isAhead(t, now int64, limit time.Duration) bool {
	if t <= now {
		return false
	}
	lead := t - now // negative if it overflows
	return lead < 0 || lead > int64(limit)
}

// ErrClockSkew is returned for a timestamp that is more than MaxClockSkew ahead of the local clock.
var ErrClockSkew = errors.New("ordered: timestamp is ahead of the local clock")

// checkSkew returns an error if s is more than MaxClockSkew ahead of the local member's time.
func (e *Endpoint) checkSkew(what string, s fabric.Timestamp) error {
	limit := e.cfg.MaxClockSkew
	now := max(int64(e.now.Mono)+e.clock.offset, e.core.viewChange.PriorReservation())

	// Before blaming the peer, consider that the local clock may be the one that is behind.
	if isAhead(s.Time, now, limit) && e.now.Mono >= e.clock.followAt {
		// Adopt only a large difference. A smaller one could stem from a single faulty clock whose
		// timestamps the other members accepted.
		if others := e.majorityTime(); others > now && others-now > int64(limit) {
			e.clock = clock{
				offset:   others - int64(e.now.Mono),
				followAt: e.now.Mono + followEvery,
			}
			now = others
		}
	}
	if !isAhead(s.Time, now, limit) {
		return nil
	}

	off := time.Duration(s.Time - e.now.Clock.Nanos) // error of either the local or the remote clock
	return fmt.Errorf("%w: %s is ahead by %v, limit %v; "+
		"if the peer's clock is fast, correct it and restart the peer; "+
		"if most peers are rejected, correct the local clock", ErrClockSkew, what, off, limit)
}

// majorityTime returns a time that, according to the timestamps that they publish, so many other
// voters have reached that every majority includes at least one of them. A single member therefore
// cannot forge it, unless it is the only other voter. The result covers all voters that decide the
// next view, which are those of the view's configuration and those of the newest configuration.
func (e *Endpoint) majorityTime() int64 {
	vc := e.core.viewChange
	v, _ := vc.View()
	return max(e.medianTime(vc.Voters()), e.medianTime(v.Config.Voters), e.medianTime(v.Config.Outgoing))
}

// medianTime returns the latest time that more than half of the given voters have reached, not
// counting the local member.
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
