package engine

import (
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// This file holds the part of the Confirmer that deals with windows.
//
// A window is an assurance that lasts for an election timeout, so that a leader can go on renewing leases for about as
// long as stock etcd's when it loses its majority. A leader asks for windows only while the other voters that answer it
// are no majority, so that a failover is impossible or needs a voter that it cannot reach. Windows differ from other
// assurances in three ways:
//
//   - They fence every entry of a later term. A successor restarts the TTLs when it applies its first entry, and so
//     does that after the last renewal in a window, whatever its own election timeout is.
//   - A voter records them on its disk, because it can restart in less than an election timeout.
//   - They end as soon as their leader stops asking for them, or shows a later term. They thus delay neither a transfer
//     of leadership, nor a failover after the missing voter has returned.

// A Window is what a voter stores of the windows that it grants to one leader.
type Window struct {
	Leader fabric.MemberID
	Term   uint64
	// Duration is the length of the longest of those windows.
	Duration time.Duration
}

// windowRequests is the state with which a leader decides whether to ask for windows.
type windowRequests struct {
	began    time.Duration          // when the present series of requests began
	answered perPeer[time.Duration] // when each peer's latest assurance arrived; see also windowToRequest
	needed   bool                   // whether the other voters that answer are no majority
	givenUp  time.Duration          // the time of the latest request without a window, which voids all earlier windows

	askedIn       uint64        // the latest term in which this member has asked for a window
	announceUntil time.Duration // until when its row shows that it has left that term
}

// grantedWindow is the state of a voter.
//
// Invariant: no leader relies on the Window any more when it changes. It is stored if neither writing nor changed is
// set.
type grantedWindow struct {
	Window                      // zero once the last window has ended
	until         time.Duration // when the last window ends
	restoredUntil time.Duration // when those of an earlier process end
	keepUntil     time.Duration // when the Window is dropped; not before until

	writing bool // whether Output.Window has not been confirmed yet
	changed bool // whether Window has changed since
}

// maxVoterSilence is the time after which a leader takes a voter that gives no assurance for absent. It is long enough
// that a distant or busy voter causes no windows.
func (c *Confirmer) maxVoterSilence() time.Duration { return c.cfg.RaftTimeout / 2 }

// windowToRequest returns the length of the window that the leader's next request must ask for, or 0.
func (c *Confirmer) windowToRequest() time.Duration {
	// While the leader asks on demand, raft's messages stand in for its requests.
	askedAt := c.request.Time
	if _, onDemand := c.asksOnDemand(); onDemand {
		for _, p := range c.peers.all {
			askedAt = max(askedAt, c.lastAnswer(p.id))

			// The repetitions will not be in step with that answer, which could delay a window by one of them.
			*c.windows.answered.of(p.id) = c.lastAnswer(p.id) - requestEvery
		}
	}

	// Voters are not silent if they were not asked.
	if c.request.Term != c.leads || c.now-askedAt >= c.maxVoterSilence() {
		c.windows.began = c.now
		c.windows.needed = false
	}

	// A leader that can send but not receive would otherwise hold up its successor.
	if !c.windows.needed || c.byMajority(c.expiryTime) < c.now {
		c.windows.givenUp = c.now
		return 0
	}

	c.windows.askedIn = c.leads
	return c.cfg.RaftTimeout
}

// noteAnswer records that an assurance of p has arrived. Only this event decides whether windows are needed, so a
// leader that loses all voters at once asks for none.
func (c *Confirmer) noteAnswer(p *peer) {
	*c.windows.answered.of(p.id) = c.now

	others := c.ofMajority(func(id fabric.MemberID) time.Duration {
		if c.peers.get(id) == nil {
			return 0
		}
		return *c.windows.answered.of(id)
	})
	c.windows.needed = c.now-max(others, c.windows.began) >= c.maxVoterSilence()
}

// announceLeaving tells the voters, if they may have granted windows in the term that this member is leaving, that it
// relies on those no longer.
func (c *Confirmer) announceLeaving() {
	if c.windows.askedIn == 0 || c.windows.askedIn != c.term {
		return
	}

	c.windows.announceUntil = c.now + c.cfg.RaftTimeout
	c.sendRowToVoters()
}

// grantWindow returns the length of the window that the assurance for a request may state. The request must be the
// latest, and mayAssure must allow the assurance.
func (c *Confirmer) grantWindow(leader fabric.MemberID, request *wire.Confirmation) time.Duration {
	w := &c.granted
	if request.Window == 0 {
		// After a restart, this member cannot tell whether it has answered a later request already.
		if w.Term == request.Term && c.now >= w.restoredUntil {
			c.setWindow(Window{})
		}
		return 0
	}

	length := min(request.Window, c.cfg.RaftTimeout)
	if w.Term != request.Term {
		c.setWindow(Window{Leader: leader, Term: request.Term, Duration: length})
	}

	// An earlier process may have recorded another length.
	length = min(length, w.Duration)
	w.keepUntil = max(w.keepUntil, c.now+length)
	if w.writing || w.changed {
		return 0
	}

	w.until = max(w.until, c.now+length)
	return length
}

// leaderShows ends the window of a leader that has shown a later term. That leader is not confirmed any more.
func (c *Confirmer) leaderShows(id fabric.MemberID, term uint64) {
	if w := &c.granted; w.Term != 0 && id == w.Leader && term > w.Term {
		c.setWindow(Window{})
	}
}

func (c *Confirmer) windowDeadline() time.Duration {
	if c.granted.Term == 0 {
		return never
	}
	return c.granted.keepUntil
}

// fenceTerm returns the time before which no entry of term may be written. See Engine.FenceTerm.
func (c *Confirmer) fenceTerm(term uint64) time.Duration {
	c.raiseTerm(term)
	if term <= c.granted.Term {
		return 0
	}
	return c.granted.until
}

// setWindow ends the windows that were granted so far, and begins to store w.
func (c *Confirmer) setWindow(w Window) {
	c.granted = grantedWindow{Window: w, writing: c.granted.writing, changed: true}
	c.out.Confirm = true
	c.storeWindow()
}

func (c *Confirmer) storeWindow() {
	if w := &c.granted; w.changed && !w.writing {
		w.changed = false
		w.writing = true
		c.out.Window = new(w.Window)
	}
}

// WindowStored records that Output.Window is on stable storage. A member that never calls it grants no windows.
func (c *Confirmer) WindowStored(now endpoint.Instant) {
	c.begin(now)
	c.granted.writing = false
	c.storeWindow()
}

// RestoreWindow loads the last Output.Window of an earlier process. It must precede all other input.
func (c *Confirmer) RestoreWindow(now endpoint.Instant, w Window) {
	c.begin(now)

	// That process may have granted a window just before its end.
	end := c.now + w.Duration
	c.granted = grantedWindow{Window: w, until: end, restoredUntil: end, keepUntil: end}
}
