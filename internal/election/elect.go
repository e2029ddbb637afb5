package election

import (
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
)

// campaignTimeouts is how many attempt timeouts a candidate that is heard has to win. Votes are on
// their way to it, and another campaign would only take them away. A candidate that is gone is
// suspected for that.
const campaignTimeouts = 4

// maxTermSkip bounds how many terms above the claim a nominee of a later attempt campaigns.
const maxTermSkip = 16

// maxTimeoutDoublings bounds how often AttemptTimeout is doubled in later attempts.
const maxTimeoutDoublings = 2

// maxFailedCampaigns bounds the campaigns in a row that the arbiter takes part in and that elect
// nobody. E1 allows for so many, with two nominees that fail. The next campaign is raft's own.
const maxFailedCampaigns = 3

// maxPasses bounds how often a step starts over because raft got a message.
const maxPasses = 4

func (a *Arbiter) stepIfDue() {
	if a.now >= a.deadline {
		a.step()
	}
}

// step does everything that the inputs so far require.
func (a *Arbiter) step() {
	for range maxPasses {
		if a.mode() != Off {
			a.suspectSilent()
			a.updateSuspicion()
			a.updateFence()
			a.closeAttempt()
			a.endorse()
			a.nominate()
		}
		if !a.reviewHeld() {
			break
		}
	}
	if a.transfer != 0 && a.now >= a.transferAt+a.cfg.Backoff {
		a.transfer = 0
	}
	if a.updateSection() || a.now >= a.publishedAt+a.beat() && a.mode() != Off {
		a.output.Publish, a.publishedAt = true, a.now
	}
	if a.lastSection.isActive(a.cfg.Self) {
		a.activeUntil = a.now + a.cfg.Backoff
	}
	a.schedule()
}

// schedule finds the next time at which something may be due.
func (a *Arbiter) schedule() {
	at := a.publishedAt + a.beat()
	if a.mode() == Off {
		at = a.now + a.cfg.MaxSuspectAfter
	}
	due := func(t time.Duration) {
		if t > a.now {
			at = min(at, t)
		}
	}
	due(a.claimSince + campaignTimeouts*a.cfg.AttemptTimeout)
	due(a.idleAt())
	due(a.pledgedUntil)
	due(a.preCandidateUntil)
	due(a.abstainUntil)
	due(a.backoffUntil)
	if a.claim.kind == claimNone {
		due(a.claimSince + a.cfg.SuspectAfter + 1)
	}
	if p := a.peer(a.claim.member); p != nil {
		due(a.claimSince + p.SuspectAfter + 1)
		due(max(p.lastMessageAt, a.startedAt) + a.patience() + 1)
		due(a.startedAt + a.cfg.WarmUp)
		due(a.stallDue(p) + 1)
		due(a.own.graceUntil)
	}
	due(a.startedAt + startTimeouts*a.cfg.AttemptTimeout)
	due(a.fencedAt + a.cfg.SettleTimeout)
	due(a.fencedAt + a.cfg.SettleTimeout + a.cfg.AttemptTimeout)
	due(a.fencedAt + a.cfg.Hold)
	due(a.endorsedAt + a.cfg.SettleTimeout)
	due(a.endorsedAt + a.endorsementTimeout())
	for _, h := range a.held {
		due(h.until)
	}
	for _, p := range a.peers {
		if p.Heard && !p.Down && !p.Silent {
			due(p.Last + p.SuspectAfter + 1)
		}
		if p.askedAt > p.Last {
			due(p.askedAt + a.cfg.SuspectAfter)
		}
	}
	a.deadline = max(at, a.now+1)
}

// beat is the longest pause between two publications. It gets longer only some time after the row
// has said so, as that row may be lost.
func (a *Arbiter) beat() time.Duration {
	if a.lastSection.isActive(a.cfg.Self) || a.now < a.activeUntil {
		return a.cfg.Beat
	}
	return a.cfg.IdleBeat
}

// idle reports whether this member leads and has had nothing to do for a while, so that nobody
// would miss it at once.
func (a *Arbiter) idle() bool {
	return a.role == roleLeader && a.claim.kind == claimLead && a.claim.member == a.cfg.Self && a.now >= a.idleAt()
}

func (a *Arbiter) idleAt() time.Duration { return max(a.lastWork, a.claimSince) + a.cfg.IdleAfter }

// suspectSilent suspects peers that were silent for longer than suspect-after.
func (a *Arbiter) suspectSilent() {
	for _, p := range a.peers {
		if p.Heard && !p.Down && !p.Silent && a.now-p.Last > p.SuspectAfter {
			p.Silent = true
		}
	}
}

func (a *Arbiter) hears(id fabric.MemberID) bool {
	if id == a.cfg.Self {
		return true
	}
	p := a.peer(id)
	return p != nil && !p.suspected()
}

func (a *Arbiter) hearsMajority() bool { return a.majority(a.hears) }

// updateSuspicion decides whether this member suspects the claim. A member that hears no majority does not:
// the fault may be its own.
func (a *Arbiter) updateSuspicion() {
	reason := ""
	if len(a.voterIDs) > 0 && a.hearsMajority() { // a single voter leads, and sends nothing that shows it
		reason = a.suspicionReason()
	}
	if now := reason != ""; now != a.suspects {
		a.suspects = now
		if now {
			e := Event{Kind: EventSuspected, Member: a.claim.member, Term: a.claim.term, Reason: reason}
			a.leaderLastHeard = a.claimSince
			if p := a.peer(a.claim.member); p != nil && a.claim.kind == claimLead {
				a.leaderLastHeard = p.Last
				if reason == "deaf" {
					a.leaderLastHeard = a.deafSince(p)
				}
			}
			e.Took = a.now - a.leaderLastHeard
			a.event(e)
		}
	}
}

// suspicionReason is why the claim is suspected, "" if it is not.
func (a *Arbiter) suspicionReason() string {
	c := a.claim
	if c.kind == claimNone {
		return reasonIf(a.now > a.claimSince+a.cfg.SuspectAfter, "nobody")
	}
	if c.kind == claimCampaign && a.now >= a.claimSince+campaignTimeouts*a.cfg.AttemptTimeout {
		return "campaign"
	}
	if c.member == a.cfg.Self {
		return reasonIf(a.role == roleFollower || c.kind == claimLead && a.role != roleLeader, "lost")
	}
	p := a.peer(c.member)
	switch {
	case p == nil:
		return "removed"
	case p.Down:
		return "closed"
	case p.suspected():
		// A member that was never heard gets as much time as one that was.
		return reasonIf((p.Heard || a.now > a.claimSince+p.SuspectAfter) && a.waitedForLeader(p.lastMessageAt), "silence")
	case p.seen && p.row.claim == c && p.row.is(flagSuspects):
		return "denied"
	case c.kind == claimLead && p.seen && p.row.claim.term == 0 && a.now > a.claimSince+p.SuspectAfter:
		return "denied" // it has started again, without its disk, and knows no term
	case a.deaf(p):
		return "deaf"
	case p.seen && p.row.is(flagActs|flagObserves) && a.stalled(p):
		return "stalled"
	}
	return ""
}

func reasonIf(yes bool, reason string) string {
	if yes {
		return reason
	}
	return ""
}

// updateFence keeps the suspected leader's messages from raft while a majority suspects it, so that the
// logs come to rest.
//
// An election without a campaign ends after Hold. Then raft is left alone for Backoff. The list of
// failed nominees ends with the election, also at members that only see the others back off.
func (a *Arbiter) updateFence() {
	wanted := a.suspects && a.now >= a.backoffUntil && a.majority(a.sharesSuspicion)
	if (wanted || len(a.excluded) > 0) && !a.majority(a.canEndorse) {
		if wanted {
			a.abstainFor("majority unknown")
		}
		wanted, a.excluded = false, nil
	}
	switch {
	case wanted && a.fenced && a.now >= a.fencedAt+a.cfg.Hold:
		a.event(Event{Kind: EventGaveUp, Member: a.claim.member, Term: a.claim.term})
		a.withdrawEndorsement()
		a.fenced, a.backoffUntil, a.excluded = false, a.now+a.cfg.Backoff, nil
	case wanted && !a.fenced:
		a.fenced, a.fencedAt = true, a.now
		if a.claim.kind == claimCampaign {
			a.excludeNominee(a.claim.member, 0, "campaign")
		}
		if !a.electing {
			a.electing, a.electionStart = true, a.now
			a.event(Event{Kind: EventStarted, Member: a.claim.member, Term: a.claim.term, Took: a.now - a.leaderLastHeard})
		}
	case !wanted:
		a.fenced = false
		if a.claim.kind == claimLead && !a.suspects {
			a.electing = false // the leader is alive
		}
	}
}

// withdrawEndorsement ends this member's endorsement early. The nominee may count on it for as long
// as it was meant to bind, so there is no other one until then.
func (a *Arbiter) withdrawEndorsement() {
	if a.endorsing {
		a.endorsing, a.abstainUntil = false, max(a.abstainUntil, a.endorsedAt+a.endorsementTimeout())
	}
}

// sharesSuspicion reports whether a member suspects the same claim as this one.
func (a *Arbiter) sharesSuspicion(id fabric.MemberID) bool {
	if id == a.cfg.Self {
		return a.suspects
	}
	p := a.peer(id)
	return !p.suspected() && p.seen && p.row.is(flagSuspects) && p.row.claim.term == a.claim.term && p.row.claim.kind == a.claim.kind
}

// canEndorse reports whether a member can endorse somebody. Without a majority that can, no message
// is held, as that would be for nothing.
func (a *Arbiter) canEndorse(id fabric.MemberID) bool {
	if id == a.cfg.Self {
		return a.whyAbstaining() == ""
	}
	p := a.peer(id)
	return a.participates(p) && p.row.is(flagCanEndorse)
}

// excludeNominee takes a nominee or candidate that failed out of this election. If it merely took
// too long, the cause may be a stall of all disks, and each further nominee would only raise the
// term. So this member endorses nobody else until its own disk has answered a probe.
func (a *Arbiter) excludeNominee(id fabric.MemberID, attempt uint32, reason string) {
	if !slices.Contains(a.excluded, id) {
		a.excluded = append(a.excluded, id)
	}
	if p := a.peer(id); p == nil || !p.suspected() {
		a.probeDisk()
	}
	a.event(Event{Kind: EventFailed, Member: id, Term: a.claim.term, Attempt: attempt, Reason: reason})
}

// closeAttempt ends an endorsement whose nominee failed, or whose time is over.
func (a *Arbiter) closeAttempt() {
	if !a.endorsing {
		return
	}
	nominee := a.endorsement.nominee
	switch p := a.peer(nominee); {
	case p != nil && p.suspected(), p == nil && nominee != a.cfg.Self:
		a.endorsing = false
		a.excludeNominee(nominee, a.endorsement.attempt, "closed")
	default:
		possible := a.canStillBeNominated()
		limit := a.endorsementTimeout()
		if a.isSplit() {
			limit = min(limit, a.cfg.SettleTimeout)
		}
		if possible && a.now < a.endorsedAt+limit {
			return
		}
		a.endorsing = false
		switch {
		case !a.mayHaveBeenNominated():
			a.excluded = nil // members disagree about who failed: start again with all candidates
		case possible: // otherwise others have moved on, and the nominee is not to blame
			a.excludeNominee(nominee, a.endorsement.attempt, "timeout")
		}
	}
}

// endorsementTimeout is how long this member's endorsement binds. It is doubled in each later
// attempt, since nobody knows whether the nominee failed or the network is slow.
func (a *Arbiter) endorsementTimeout() time.Duration {
	return a.cfg.AttemptTimeout << doublings(a.endorsement.attempt)
}

// canStillBeNominated reports whether this member's nominee can still get a majority of
// endorsements in this attempt. Rows never go back, so a member does not count if it has endorsed
// something newer or knows a newer term. Nor does an absent member. The nominee has to endorse
// itself: without that no majority of others makes it campaign.
func (a *Arbiter) canStillBeNominated() bool {
	can := func(id fabric.MemberID) bool {
		p := a.peer(id)
		return p == nil || a.hears(id) && (!p.seen || p.row.endorsement == a.endorsement ||
			a.isPresent(p) && p.row.claim.term <= a.endorsement.term && !p.row.endorsement.above(a.endorsement))
	}
	return can(a.endorsement.nominee) && a.majority(can)
}

// isSplit reports whether too many members endorse others in this attempt. All members see that,
// though not at the same time, so they wait for each other for SettleTimeout.
func (a *Arbiter) isSplit() bool {
	return !a.majority(func(id fabric.MemberID) bool {
		p := a.peer(id)
		if p == nil {
			return true
		}
		n, known := p.endorsementIn(a.endorsement.term, a.endorsement.attempt)
		return a.hears(id) && (!known || n == a.endorsement.nominee)
	})
}

// isPresent reports whether a peer is running: otherwise its last beat would have been missed. A
// peer that stood still endorses nobody for an attempt timeout after it comes back.
func (a *Arbiter) isPresent(p *peer) bool {
	return a.now <= p.Last+p.beat(&a.cfg)+a.cfg.AttemptTimeout
}

// mayHaveBeenNominated reports whether this member's nominee may have had a majority. It had none
// if too many are known to have endorsed others. Then the split is nobody's fault.
func (a *Arbiter) mayHaveBeenNominated() bool {
	return a.majority(func(id fabric.MemberID) bool {
		if id == a.cfg.Self {
			return true
		}
		p := a.peer(id)
		n, known := p.endorsementIn(a.endorsement.term, a.endorsement.attempt)
		return a.hears(id) && (known && n == a.endorsement.nominee || !known && a.isPresent(p))
	})
}

// participates reports whether a peer takes part in elections. A member in mode On counts those in
// mode On, one in mode Observe also those that observe.
func (a *Arbiter) participates(p *peer) bool {
	return !p.suspected() && p.seen && (p.row.is(flagActs) || a.mode() == Observe && p.row.is(flagObserves))
}

// whyAbstaining is why this member endorses nobody, "" if it does.
func (a *Arbiter) whyAbstaining() string {
	switch {
	case !a.isVoter(a.cfg.Self):
		return "learner"
	case a.abstainReason != "":
		return a.abstainReason
	case a.justStarted():
		return "restarted"
	case a.now < a.abstainUntil:
		return "late"
	case a.now < a.backoffUntil:
		return "backing off" // members that back off at different times would never meet in an election
	case a.suspects && a.writeOverdue():
		return "slow disk"
	case !a.position.known && a.role == roleLeader:
		return "leads"
	case !a.position.known:
		return "position unknown"
	case a.term != 0 && a.claim.term > a.term+MaxTermLift:
		return "term too far"
	}
	return ""
}

// justStarted reports whether an endorsement of an earlier process of this member may still bind
// (E4).
func (a *Arbiter) justStarted() bool { return a.now < a.startedAt+startTimeouts*a.cfg.AttemptTimeout }

// isPledged reports whether this member's raft may have voted for a candidate that can still win;
// see pledge. If the candidate is gone the pledge is void, with one exception: while raft has not
// answered a vote request, that may still raise its term, and then no nominee of an older term can
// win here.
func (a *Arbiter) isPledged() bool {
	return a.pledgedTo != 0 && a.now < a.pledgedUntil && (a.hears(a.pledgedTo) || a.lastCampaign.term > a.term)
}

// abstainFor reports once why this member abstains.
func (a *Arbiter) abstainFor(reason string) {
	if reason != a.abstainReported {
		a.abstainReported = reason
		a.event(Event{Kind: EventAbstained, Term: a.claim.term, Reason: reason})
	}
}

// endorse publishes this member's endorsement for the attempt that is on, once (E4).
func (a *Arbiter) endorse() {
	if !a.fenced || a.endorsing || a.withheld || a.own.probing {
		return
	}
	if why := a.whyAbstaining(); why != "" {
		a.abstainFor(why)
		return
	}
	if a.isPledged() {
		a.abstainFor("pledged")
		return
	}
	settled, anyPledged := a.positionsSettled()
	wait := a.cfg.SettleTimeout
	if anyPledged {
		wait += a.cfg.AttemptTimeout // endorsements have to come together to form a majority
	}
	attempt := a.nextAttempt()
	nominee := a.choose(attempt, settled)
	if !settled && a.now < a.fencedAt+wait && !a.isDeciding(nominee, attempt) {
		return
	}
	if nominee == 0 && len(a.excluded) > 0 {
		a.excluded = nil
		nominee = a.choose(attempt, settled)
	}
	if nominee == 0 {
		return
	}
	a.endorsement = endorsement{a.claim.term, attempt, nominee}
	a.endorsing, a.endorsedAt = true, a.now
	a.ignoreGrants = a.mode() == On // the endorsement replaces this member's own pre-vote, if one is under way
	a.event(Event{Kind: EventEndorsed, Member: nominee, Term: a.claim.term, Attempt: attempt, Took: a.now - a.electionStart})
}

// isDeciding reports whether this member's endorsement is the last that n needs. The others do not
// wait for what this member waits for, and their endorsements expire.
func (a *Arbiter) isDeciding(n fabric.MemberID, attempt uint32) bool {
	return n != 0 && a.majority(func(id fabric.MemberID) bool {
		return id == a.cfg.Self || a.endorsesAt(a.peer(id), n, attempt)
	})
}

// nextAttempt is the number of the next attempt that this member can take part in. Attempts are
// counted since there was a leader, also if a campaign has raised the term since. The terms of
// nominees rise with them.
func (a *Arbiter) nextAttempt() uint32 {
	n := uint32(1)
	if a.endorsement.term >= a.lastLeaderTerm {
		n = a.endorsement.attempt + 1
	}
	for _, p := range a.peers {
		if e := p.row.endorsement; !a.isVoter(p.id) || !a.participates(p) || e.term < a.lastLeaderTerm || e.attempt > maxAttempt/2 {
			continue
		} else if e.term == a.claim.term {
			n = max(n, e.attempt)
		} else if e.term < a.claim.term {
			n = max(n, e.attempt+1)
		}
	}
	return n
}

// positionsSettled reports whether the logs have come to rest: all that take part have sealed, and
// those that know the end of their log know it exactly and are not pledged. pledged: somebody is.
func (a *Arbiter) positionsSettled() (settled, pledged bool) {
	settled = a.position.lower == a.position.highest()
	for _, p := range a.peers {
		if !a.isVoter(p.id) || !a.participates(p) || a.isDisruptive(p) || p.row.is(flagUnanswered) {
			continue // a deaf leader does not learn of the election, so it never seals
		}
		if p.row.claim.term != a.claim.term || !p.row.is(flagFenced) || p.row.is(flagCanEndorse) && p.row.lower != p.row.upper {
			settled = false
		}
		pledged = pledged || p.row.is(flagPledged)
	}
	return settled && !pledged, pledged
}
