package election

import (
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
)

// A detector decides whether the claimant has failed. Silence is the usual sign. The others are in
// deaf_leader.go and stalled_leader.go.
type detector struct {
	facts
	disk    *diskProbe
	backlog backlog // the entries that this member has sent or received
	intake  backlog // the requests that it has received, complete or not

	suspects  bool          // this member suspects the claimant
	lastHeard time.Duration // when the claimant last worked before it was suspected
	// raftTimedOutAt is when this member last observed the election timer of any raft node firing, and timedOut is
	// that node. otherTimedOutAt is when it last observed the timer of another.
	raftTimedOutAt  time.Duration
	timedOut        fabric.MemberID
	otherTimedOutAt time.Duration
	// unansweredAt is when this member, as the leader, last lacked the responses of a majority.
	unansweredAt time.Duration
	// answeredAt is when it last had them. Only events depend on it.
	answeredAt time.Duration

	// These fields belong to caution.go and false_exit.go.
	misses      bool          // the leader is silent, deaf or stalled beyond the usual threshold
	missedSince time.Duration // when it last worked before that
	pauses      recentPauses
}

// update decides whether this member suspects the claimant.
func (d *detector) update() {
	if d.unanswered() {
		d.unansweredAt = d.now
	} else if d.raft.role == roleLeader && d.roster.hearsMajority() {
		d.answeredAt = d.now
	}

	reason := d.suspicionReason()
	d.updateAbsence(reason)

	wasSuspected := d.suspects
	d.suspects = reason != "" && !d.tolerates()
	if !d.suspects || wasSuspected {
		return
	}

	d.lastHeard = d.lastWorked(reason)
	c := d.leader.claim
	d.event(Event{Kind: EventSuspected, Member: c.member, Term: c.term, Reason: reason, Took: d.now - d.lastHeard})
}

// lastWorked returns when the claimant last worked, given the reason to suspect it.
func (d *detector) lastWorked(reason string) time.Duration {
	switch p := d.leader.claimant(); {
	case !d.leader.elected():
		return d.leader.since
	case reason == ReasonRemoved:
		return d.now
	case p == nil:
		// This member was the leader. The time in which it worked is no part of the outage.
		return max(d.leader.since, d.answeredAt)
	case reason == ReasonDeaf:
		// A deaf leader is still heard, so report when it stopped hearing.
		return d.deafSince(p)
	case reason == ReasonStalled:
		// So is a stalled leader. Report when it last made progress.
		return d.activeAt(p)
	case p.probed:
		return p.heardBeforeProbe
	default:
		return p.Last
	}
}

// suspicionReason returns why the claimant appears to have failed, or "" if it does not.
func (d *detector) suspicionReason() string {
	c := d.leader.claim
	switch {
	case len(d.roster.voterIDs) == 0:
		// A single voter leads without sending any message from which the arbiter could tell.
		return ""
	case c.isLeader(d.cfg.Self) && d.raft.role == roleFollower:
		// A deaf leader hears no majority when it steps down, but its followers must learn of that.
		return ReasonLost
	case !d.roster.hearsMajority():
		// The fault may be this member's own.
		return ""
	case c.kind == claimNone:
		return reasonIf(d.now > d.leader.since+d.cfg.SuspectAfter, ReasonNobody)
	case d.campaignHasFailed():
		return ReasonCampaign
	case d.campaignIsSlow():
		return ""
	case c.member == d.cfg.Self:
		steppedDown := c.kind == claimLead && d.raft.role != roleLeader
		return reasonIf(steppedDown || d.raft.role == roleFollower, ReasonLost)
	}

	p := d.leader.claimant()
	if p == nil {
		return ReasonRemoved
	}

	// The claim may have reached this member before anything from the claimant itself.
	hadTime := d.now > d.leader.since+p.SuspectAfter
	knowsNoTerm := p.seen && p.row.claim.term == 0

	switch {
	case p.Down:
		return ReasonClosed
	case p.suspected():
		return reasonIf((p.Heard || hadTime) && d.waitedForLeader(p.lastMessageAt), ReasonSilence)
	case d.hasResigned(p):
		return ReasonDenied
	case c.kind == claimLead && knowsNoTerm && hadTime:
		// The leader has restarted with an empty disk.
		return ReasonDenied
	case d.deaf(p):
		return ReasonDeaf
	case p.announces(flagActs|flagObserves) && d.checkStalled(p):
		return ReasonStalled
	}
	return ""
}

func reasonIf(yes bool, reason string) string {
	if yes {
		return reason
	}
	return ""
}

// wasCutOffFrom reports whether the present silence of p is due to this member's own isolation.
func (d *detector) wasCutOffFrom(p *peer) bool {
	// A peer that does not hear this member gets no acknowledgements, so its link soon stops sending.
	self := d.cfg.Self
	unheard := p.seen && slices.Contains(p.row.ids, self) && !p.row.hears(self)
	return unheard || d.unansweredAt > p.Last
}

// hasResigned reports whether the claimant p suspects itself, because its raft no longer leads or
// campaigns.
func (d *detector) hasResigned(p *peer) bool {
	return p.holds(d.leader.claim) && p.row.is(flagSuspects)
}

// isStuck reports whether p still acts as the leader, which the caller knows that a majority suspects.
func (d *detector) isStuck(p *peer) bool {
	return d.leader.claim.isLeader(p.id) && !p.row.is(flagSuspects)
}

// sharesSuspicion reports whether member id suspects a claim of the current term and kind.
func (d *detector) sharesSuspicion(id fabric.MemberID) bool {
	if id == d.cfg.Self {
		return d.suspects
	}
	p := d.roster.peer(id)
	return p.hasLiveRow() && p.row.is(flagSuspects) && p.row.claim.ties(d.leader.claim)
}

// trustsLeader reports whether there is a leader, and this member does not suspect it.
func (d *detector) trustsLeader() bool {
	return d.leader.elected() && !d.suspects
}

// leaderHealthy reports whether there is a leader, and the rows of a majority show that they hear
// it and see it make progress.
func (d *detector) leaderHealthy() bool {
	if !d.leader.elected() {
		return false
	}

	return d.roster.majority(func(id fabric.MemberID) bool {
		if id == d.cfg.Self {
			// A member that hears no majority suspects no peer, which says nothing about the leader.
			return !d.suspects && !d.misses && d.roster.hearsMajority()
		}
		p := d.roster.peer(id)
		return !p.suspected() && p.holds(d.leader.claim) && !p.row.is(flagSuspects|flagMisses)
	})
}

// leaderMayReturn reports whether the suspected leader may still be alive, and raft by itself would
// still wait for it.
func (d *detector) leaderMayReturn() bool {
	p := d.leader.claimant()
	if !d.leader.elected() || p == nil || p.Down {
		return false
	}

	raftTimedOut := d.raftTimedOutAt > d.activeAt(p)
	return !d.hasResigned(p) && !raftTimedOut
}

// noteRaftTimeout records a sign that the election timer of the raft node id has fired.
func (d *detector) noteRaftTimeout(id fabric.MemberID) {
	if id != d.timedOut {
		d.timedOut = id
		d.otherTimedOutAt = d.raftTimedOutAt
	}
	d.raftTimedOutAt = d.now
}

func (d *detector) reset() {
	d.suspects = false
	d.misses = false
}

func (d *detector) addTimers(next *earliest) {
	// A limit that must be exceeded, and not just reached, expires one nanosecond later.
	if d.leader.claim.kind == claimNone {
		next.add(d.leader.since + d.cfg.SuspectAfter + 1)
	}
	if p := d.leader.claimant(); p != nil {
		next.add(d.leader.since + p.SuspectAfter + 1)
		if p.suspected() {
			next.add(max(p.lastMessageAt, d.startedAt) + d.patience() + 1)
		}
		next.add(d.startedAt + d.cfg.WarmUp)
		next.add(d.stallDue(p) + 1)
		next.add(d.disk.graceUntil)
		if d.misses {
			next.add(d.toleratedUntil())
		}
	}

	for _, p := range d.roster.peers {
		if p.owesAnswer() {
			next.add(d.answerDue(p))
		}
	}
}
