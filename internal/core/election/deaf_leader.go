package election

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// This file detects a deaf leader: one that can send but does not receive from a majority. Its
// followers keep hearing it, and raft's own quorum check takes one to two election timeouts.
//
// Followers publish their state too rarely for the leader to judge by silence alone. So a leader
// whose messages go unanswered only sets flagUnanswered in the state that it publishes. Followers
// reply to that flag with frequent state updates, which need neither raft nor a disk, and the first
// reply from a majority clears it. A follower suspects the leader if the flag stays although the
// follower keeps replying.

// replyBeats is the number of heartbeat intervals for which a follower keeps publishing its state
// frequently after the leader has reported, with flagUnanswered, that it gets no responses.
const replyBeats = 2

// expectAnswer records that the local raft, as leader, has sent a message that requires a response.
// Any later traffic from the receiver counts as that response.
func (a *Arbiter) expectAnswer(m *raftpb.Message) {
	if p := a.peer(fabric.MemberID(m.GetTo())); p != nil && p.askedAt <= p.Last {
		p.askedAt = a.now
	}
}

// unanswered reports whether this member is the leader and a majority has not responded to its
// messages for SuspectAfter.
func (a *Arbiter) unanswered() bool {
	return a.role == roleLeader && a.claim.member == a.cfg.Self && a.mode() != Off && !a.majority(func(id fabric.MemberID) bool {
		p := a.peer(id)
		return p == nil || p.askedAt <= p.Last || a.now < p.askedAt+a.cfg.SuspectAfter
	})
}

// noteUnanswered handles a state update in which the leader reports that it gets no responses
// (flagUnanswered). It makes this member reply with frequent updates of its own, and measures for
// how long the flag has been set. Each update adds at most replyBeats heartbeat intervals, so time
// in which either member was stalled hardly counts. It must be called before the new state s
// replaces p.row.
func (a *Arbiter) noteUnanswered(p *peer, s *section) {
	if !s.is(flagUnanswered) || s.claim != a.claim || s.claim.member != p.id {
		p.deafFor = 0
		return
	}
	a.activeUntil = max(a.activeUntil, a.now+replyBeats*a.cfg.Beat)
	if p.seen && p.row.is(flagUnanswered) {
		p.deafFor += min(a.now-p.unansweredAt, replyBeats*p.beat(&a.cfg))
	}
	p.unansweredAt = a.now
}

// deaf reports whether the leader p can send but not receive, that is, whether it has kept
// reporting missing responses although this member replies.
func (a *Arbiter) deaf(p *peer) bool {
	since, limit := a.deafSince(p), max(p.SuspectAfter, 2*a.cfg.SuspectAfter+a.roundTrip())
	return p.seen && p.row.claim == a.claim && a.now > since+limit && a.waitedForLeader(since)
}

// deafSince returns when the leader p began to wait for responses, which was SuspectAfter before it
// set flagUnanswered.
func (a *Arbiter) deafSince(p *peer) time.Duration { return a.now - p.deafFor - a.cfg.SuspectAfter }

// roundTrip returns the longest round trip that the current timeouts allow for.
func (a *Arbiter) roundTrip() time.Duration { return a.cfg.AttemptTimeout / tripsPerAttempt }
