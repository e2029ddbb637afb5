package engine

import (
	"time"

	"github.com/raftdv/dv/fabric"
)

// This file decides when a leader asks for assurances. Safety does not depend on that.
//
// A leader that has recently needed a confirmation repeats its request, so that no caller waits for a distant
// majority, and so that it has windows before it loses its majority. Neither reason applies while all voters are near
// and answer. The leader then asks on demand: only for a caller of Confirm, or for a voter that has gone quiet. If
// that voter does not answer at once, the repetitions resume.

const (
	// requestEvery is the interval between the leader's requests. It is short enough that the leader
	// stays confirmed if one answer is lost.
	requestEvery = 40 * time.Millisecond
	// requestFor is how long the leader repeats its request after it last needed a confirmation.
	// It covers the renewals of a lease of up to 30 s.
	requestFor = 10 * time.Second
	// maxNearAnswer is the longest round trip for which a caller of Confirm may have to wait although
	// confirmations are in use.
	maxNearAnswer = 4 * time.Millisecond
)

// repeatAt returns when the leader's latest request is old enough to be replaced.
func (c *Confirmer) repeatAt() time.Duration {
	if c.request.Term != c.leads {
		return c.now
	}

	// A very short election timeout caps the duration, and the interval shrinks in proportion.
	return c.request.Time + min(requestEvery, c.request.Duration*requestEvery/minAssurance)
}

// requestDeadline returns when the leader's next request is due even if Confirm is not called.
func (c *Confirmer) requestDeadline() time.Duration {
	if !c.isLeader() || c.now >= c.wantedUntil {
		return never
	}

	// The repetitions must be under way when a voter's silence calls for windows.
	if answeredAt, onDemand := c.asksOnDemand(); onDemand {
		return max(c.repeatAt(), answeredAt+c.maxVoterSilence()/2)
	}
	return c.repeatAt()
}

// asksOnDemand reports whether every voter has promptly answered the latest request. If so, it also returns the time
// since which each of them has answered something.
func (c *Confirmer) asksOnDemand() (answeredAt time.Duration, onDemand bool) {
	// Only a further request can end a window early.
	if c.request.Term != c.leads || c.request.Window != 0 {
		return 0, false
	}

	answeredAt = c.now
	for _, half := range c.voters {
		for _, id := range half {
			a := c.assuranceOf(id)
			if a == nil || a.Term != c.request.Term || a.Time != c.request.Time {
				return 0, false
			}
			if id == c.cfg.Self {
				continue
			}

			if *c.windows.answered.of(id) > c.request.Time+maxNearAnswer {
				return 0, false
			}
			answeredAt = min(answeredAt, c.lastAnswer(id))
		}
	}
	return answeredAt, true
}

// lastAnswer returns when a peer last gave an assurance or responded to raft. Its rows do not count, because they
// do not show that it hears the leader.
func (c *Confirmer) lastAnswer(id fabric.MemberID) time.Duration {
	assuredAt := *c.windows.answered.of(id)
	if c.arbiter == nil {
		return assuredAt
	}
	return max(assuredAt, c.arbiter.RespondedAt(id))
}
