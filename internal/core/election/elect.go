package election

import (
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
)

// campaignTimeouts is how long a live candidate is given to win, in units of AttemptTimeout. Votes
// for it are in flight, and a second campaign would only take them away. A candidate that has
// crashed is suspected by the failure detector without this wait.
const campaignTimeouts = 4

// maxTermSkip bounds how many terms a candidate skips. A candidate that replaces a failed one
// campaigns for a higher term, so that the earlier candidate cannot depose it if it was merely
// slow.
const maxTermSkip = 16

// maxTimeoutDoublings bounds the number of times AttemptTimeout is doubled in later attempts of the
// same election.
const maxTimeoutDoublings = 2

// maxFailedCampaigns is the number of consecutive failed campaigns after which the arbiter backs
// off and leaves the election to raft. An election in which two chosen candidates fail needs at
// most this many campaigns (invariant E1).
const maxFailedCampaigns = 3

// maxPasses bounds how often step repeats because it has released a message to raft.
const maxPasses = 4

func (a *Arbiter) stepIfDue() {
	if a.now >= a.deadline {
		a.step()
	}
}

// step runs every transition that the inputs so far have enabled, and computes the next deadline.
func (a *Arbiter) step() {
	for range maxPasses {
		if a.mode() != Off {
			a.suspectSilent()
			a.updateSuspicion()
			a.updateFence()
			a.closeAttempt()
			a.endorse()
			a.nominate()
			a.handOverIfStalled()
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

// schedule sets the deadline to the earliest time at which a timer may expire.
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

// beat returns the current interval between publications of this member's state to its peers, which
// serve as heartbeats. The interval grows only some time after the change has been announced,
// because the announcement may be lost.
func (a *Arbiter) beat() time.Duration {
	if a.lastSection.isActive(a.cfg.Self) || a.now < a.activeUntil {
		return a.cfg.Beat
	}
	return a.cfg.IdleBeat
}

// idle reports whether this member leads and has had no work for IdleAfter. The failure of an idle
// leader need not be detected quickly.
func (a *Arbiter) idle() bool {
	return a.role == roleLeader && a.claim.kind == claimLead && a.claim.member == a.cfg.Self && a.now >= a.idleAt()
}

func (a *Arbiter) idleAt() time.Duration { return max(a.lastWork, a.claimSince) + a.cfg.IdleAfter }

// suspectSilent marks the peers whose silence exceeds their threshold.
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

// updateSuspicion decides whether this member suspects that the current leader or candidate has
// failed. A member that cannot hear a majority suspects nobody, because the fault may be its own.
func (a *Arbiter) updateSuspicion() {
	reason := ""
	// Skip a cluster with a single voter, whose raft leads without sending any message from which
	// the arbiter could tell.
	if len(a.voterIDs) > 0 && a.hearsMajority() {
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

// suspicionReason returns why this member considers the current leader or candidate to have failed,
// or "" if it does not.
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
		// If the member was never heard from, count its silence from when it became the known
		// leader or candidate.
		return reasonIf((p.Heard || a.now > a.claimSince+p.SuspectAfter) && a.waitedForLeader(p.lastMessageAt), "silence")
	case p.seen && p.row.claim == c && p.row.is(flagSuspects):
		return "denied"
	case c.kind == claimLead && p.seen && p.row.claim.term == 0 && a.now > a.claimSince+p.SuspectAfter:
		return "denied" // The leader has restarted with an empty disk and knows no term.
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

// updateFence starts or stops fencing the leader, which means withholding its messages from raft so
// that the logs stop growing. The leader is fenced while a majority suspects it.
//
// An election that produces no campaign is abandoned after Config.Hold, and the arbiter then leaves
// raft alone for Config.Backoff. The list of failed candidates is cleared when the election ends,
// including at members that merely see the others back off.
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
			a.electing = false // The leader turned out to be alive.
		}
	}
}

// withdrawEndorsement ends this member's support for a candidate early. The candidate may rely on
// that support until its original expiry, so the member supports no other candidate until then.
func (a *Arbiter) withdrawEndorsement() {
	if a.endorsing {
		a.endorsing, a.abstainUntil = false, max(a.abstainUntil, a.endorsedAt+a.endorsementTimeout())
	}
}

// sharesSuspicion reports whether member id suspects the current leader or candidate, in the same
// term as this member knows.
func (a *Arbiter) sharesSuspicion(id fabric.MemberID) bool {
	if id == a.cfg.Self {
		return a.suspects
	}
	p := a.peer(id)
	return !p.suspected() && p.seen && p.row.is(flagSuspects) && p.row.claim.term == a.claim.term && p.row.claim.kind == a.claim.kind
}

// canEndorse reports whether a member is able to declare its support for a candidate. Unless a
// majority is, the arbiter cannot decide an election and does not withhold the leader's messages.
func (a *Arbiter) canEndorse(id fabric.MemberID) bool {
	if id == a.cfg.Self {
		return a.whyAbstaining() == ""
	}
	p := a.peer(id)
	return a.participates(p) && p.row.is(flagCanEndorse)
}

// excludeNominee removes a failed candidate from this election. If the candidate merely took too
// long, all disks may be stalled, and each further candidate would only raise the term. This member
// therefore supports no other candidate until a test write to its own disk has completed.
func (a *Arbiter) excludeNominee(id fabric.MemberID, attempt uint32, reason string) {
	if !slices.Contains(a.excluded, id) {
		a.excluded = append(a.excluded, id)
	}
	if p := a.peer(id); p == nil || !p.suspected() {
		a.probeDisk()
	}
	a.event(Event{Kind: EventFailed, Member: id, Term: a.claim.term, Attempt: attempt, Reason: reason})
}

// closeAttempt ends this member's support for a candidate if the candidate has failed or the time
// for this election attempt has run out.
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
			// Members disagree about which of the earlier candidates failed, so start over with all
			// members eligible.
			a.excluded = nil
		case possible:
			// The candidate may have had the support of a majority but has not campaigned in time,
			// so count it as failed.
			a.excludeNominee(nominee, a.endorsement.attempt, "timeout")
		}
	}
}

// endorsementTimeout returns how long this member's declared support for a candidate is binding.
// The timeout doubles in each later attempt of an election, because a failed candidate cannot be
// distinguished from a slow network.
func (a *Arbiter) endorsementTimeout() time.Duration {
	return a.cfg.AttemptTimeout << doublings(a.endorsement.attempt)
}

// canStillBeNominated reports whether the candidate that this member supports can still gain the
// support of a majority in this election attempt. A member that has moved on to a later attempt or
// a newer term never returns to this one, so it cannot contribute. Neither can a member whose
// heartbeat is overdue. The majority must include the candidate, which does not campaign unless it
// has declared support for itself.
func (a *Arbiter) canStillBeNominated() bool {
	can := func(id fabric.MemberID) bool {
		p := a.peer(id)
		return p == nil || a.hears(id) && (!p.seen || p.row.endorsement == a.endorsement ||
			a.isPresent(p) && p.row.claim.term <= a.endorsement.term && !p.row.endorsement.above(a.endorsement))
	}
	return can(a.endorsement.nominee) && a.majority(can)
}

// isSplit reports whether so many members support other candidates in this election attempt that
// this member's choice cannot win. Members notice a split at different times, so they wait
// SettleTimeout before the next attempt.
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

// isPresent reports whether a peer's latest heartbeat arrived on time. A peer that missed it is
// stalled, and will support no candidate for one AttemptTimeout after it resumes.
func (a *Arbiter) isPresent(p *peer) bool {
	return a.now <= p.Last+p.beat(&a.cfg)+a.cfg.AttemptTimeout
}

// mayHaveBeenNominated reports whether the candidate that this member supports may have had the
// support of a majority, which would have told it to campaign. If too many members are known to
// have supported others, the support was split and the candidate is not at fault for failing to
// campaign.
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

// participates reports whether a peer takes part in elections. A member in mode On counts only
// peers in mode On. A member in mode Observe also counts peers in mode Observe.
func (a *Arbiter) participates(p *peer) bool {
	return !p.suspected() && p.seen && (p.row.is(flagActs) || a.mode() == Observe && p.row.is(flagObserves))
}

// whyAbstaining returns the reason why this member cannot support any candidate, or "" if it can.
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
		// Report the backoff to the peers as a reason to abstain. Otherwise members whose backoffs
		// end at different times would never be in an election at the same time.
		return "backing off"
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

// justStarted reports whether this member started so recently that support that it declared for a
// candidate before the restart may still be binding.
func (a *Arbiter) justStarted() bool { return a.now < a.startedAt+startTimeouts*a.cfg.AttemptTimeout }

// isPledged reports whether this member is committed to a candidate, because the local raft may
// have voted for it and it can still win. The commitment ends early if the candidate has failed,
// unless raft has not yet answered its vote request. That request may still raise raft's term,
// after which no candidate for an older term can get this member's vote.
func (a *Arbiter) isPledged() bool {
	return a.pledgedTo != 0 && a.now < a.pledgedUntil && (a.hears(a.pledgedTo) || a.lastCampaign.term > a.term)
}

// abstainFor emits EventAbstained unless the same reason was just reported.
func (a *Arbiter) abstainFor(reason string) {
	if reason != a.abstainReported {
		a.abstainReported = reason
		a.event(Event{Kind: EventAbstained, Term: a.claim.term, Reason: reason})
	}
}

// endorse chooses the candidate that this member supports and publishes that choice. It does so at
// most once per election attempt (invariant E4).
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
		// Some member is still committed to an earlier candidate and cannot support a new one yet.
		// Wait for it, because a majority must support the new candidate at the same time.
		wait += a.cfg.AttemptTimeout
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
	// Supporting a candidate supersedes any pre-vote that the local raft has in progress.
	a.ignoreGrants = a.mode() == On
	a.event(Event{Kind: EventEndorsed, Member: nominee, Term: a.claim.term, Attempt: attempt, Took: a.now - a.electionStart})
}

// isDeciding reports whether this member's support would complete a majority for the candidate n.
// In that case the member must not keep waiting, or the support of the others would expire.
func (a *Arbiter) isDeciding(n fabric.MemberID, attempt uint32) bool {
	return n != 0 && a.majority(func(id fabric.MemberID) bool {
		return id == a.cfg.Self || a.endorsesAt(a.peer(id), n, attempt)
	})
}

// nextAttempt returns the number of the next attempt to agree on a candidate in which this member
// can take part. Attempts are counted from the last leader, even if failed campaigns have raised
// the term since. Candidates chosen in later attempts campaign for higher terms.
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

// positionsSettled reports whether the members' logs have stopped growing and can be compared. That
// is so when every participant withholds the old leader's messages, every participant that can
// support a candidate knows exactly where its log ends, and none may have voted for a candidate
// that is still running. The result pledged reports whether some participant may have cast such a
// vote.
func (a *Arbiter) positionsSettled() (settled, pledged bool) {
	settled = a.position.lower == a.position.highest()
	for _, p := range a.peers {
		if !a.isVoter(p.id) || !a.participates(p) || a.isDisruptive(p) || p.row.is(flagUnanswered) {
			// Do not wait for members that will not join the election. Besides non-participants,
			// these are a leader that receives nothing and a member that campaigns too often.
			continue
		}
		if p.row.claim.term != a.claim.term || !p.row.is(flagFenced) || p.row.is(flagCanEndorse) && p.row.lower != p.row.upper {
			settled = false
		}
		pledged = pledged || p.row.is(flagPledged)
	}
	return settled && !pledged, pledged
}
