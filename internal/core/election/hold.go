package election

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// A filter decides when a received message may be passed to raft, and keeps it until then.
type filter struct {
	facts
	pledge     *pledge
	preVotes   *preVotes
	detector   *detector
	abstention *abstention
	endorser   *endorser
	budget     *budget
	guard      *disruptionGuard
	contest    *contest

	held      []heldMessage // oldest first
	heldBytes int
	reviewed  int // how far releaseNext has come in held; 0 between inputs
}

// heldMessage is a received message that is being withheld from raft.
type heldMessage struct {
	m      *raftpb.Message
	reason holdReason
	since  time.Duration
	until  time.Duration
	size   int
}

// holdReason is the reason for withholding a message.
type holdReason uint8

const (
	holdNone       holdReason = iota
	holdFenced                // message from a leader that a majority suspects
	holdElection              // vote request that competes with this member's nominee
	holdLeader                // campaign against a healthy leader
	holdTerm                  // pre-vote grant for a term that other members have already reached
	holdDisruptive            // campaign too soon after the same member's previous one
	holdUnelected             // message from a leader whose election is in doubt
	holdChargeable            // response whose term would depose this member although it is a healthy leader
)

// campaignHoldReasons maps the reasons for holding a campaign to their names in events.
var campaignHoldReasons = map[holdReason]string{
	holdElection:   ReasonElection,
	holdLeader:     ReasonLeader,
	holdDisruptive: ReasonDisruptive,
}

// admit returns the verdict for a message that has just arrived. With Hold, it also returns the time
// by which the message must be reviewed.
func (f *filter) admit(m *raftpb.Message) (v Verdict, until time.Duration) {
	admitted := f.guard.admitTerm(m)
	if !admitted {
		f.guard.reportRefused(m)
		return Discard, 0
	}

	f.noteGrant(m)
	if f.isOldGrant(m) || f.isOldVote(m) {
		f.report(EventDiscarded, m, "")
		return Discard, 0
	}

	reason := f.reasonToHold(m)
	if reason == holdNone {
		return Pass, 0
	}
	return f.hold(m, reason)
}

// hold withholds a message from raft, if the mode and the limits allow that.
func (f *filter) hold(m *raftpb.Message, reason holdReason) (v Verdict, until time.Duration) {
	// A member that is ahead answers every append, and one response is enough to let it rejoin.
	if reason == holdChargeable && f.holdsResponseOf(m.GetFrom()) {
		return Discard, 0
	}

	// Of a member's vote requests, pre-votes and orders to campaign, hold only the one of each type with
	// the highest term. Older ones are obsolete, and a peer could send any number of them.
	if i := f.indexOfRequest(m); i >= 0 {
		if f.held[i].m.GetTerm() > m.GetTerm() {
			return Discard, 0
		}
		f.discard(&f.held[i])
		f.held = slices.Delete(f.held, i, i+1)
	}

	// Mode Observe reports the decision without acting on it.
	if name := campaignHoldReasons[reason]; name != "" {
		f.report(EventHeldBack, m, name)
	}
	if f.mode != On {
		return Pass, 0
	}

	size := messageSize(m)
	if len(f.held) == f.cfg.MaxHeld || f.heldBytes+size > f.cfg.MaxHeldBytes {
		// Otherwise a peer could fill the buffer to get a campaign past the filter.
		if f.isStale(m, reason) {
			f.report(EventDiscarded, m, "")
			return Discard, 0
		}
		f.report(EventOverflow, m, "")
		return Pass, 0
	}

	until = f.now + f.cfg.ElectionTimeout
	if reason == holdTerm {
		// The grant only waits for a rejection, which takes one round trip.
		until = f.now + f.cfg.attemptTimeout()/2
	}
	f.held = append(f.held, heldMessage{m: m, reason: reason, since: f.now, until: until, size: size})
	f.heldBytes += size
	return Hold, until
}

func (f *filter) holdsResponseOf(sender uint64) bool {
	return slices.ContainsFunc(f.held, func(h heldMessage) bool {
		return h.reason == holdChargeable && h.m.GetFrom() == sender
	})
}

// indexOfRequest returns the index of a held vote request, pre-vote or MsgTimeoutNow with the type and
// sender of m, or -1.
func (f *filter) indexOfRequest(m *raftpb.Message) int {
	switch m.GetType() {
	case raftpb.MsgVote, raftpb.MsgPreVote, raftpb.MsgTimeoutNow:
	default:
		return -1
	}

	return slices.IndexFunc(f.held, func(h heldMessage) bool {
		return h.m.GetType() == m.GetType() && h.m.GetFrom() == m.GetFrom()
	})
}

// messageSize returns the size of a message as counted against MaxHeldBytes.
func messageSize(m *raftpb.Message) int {
	return entryBytes(m) + len(m.GetSnapshot().GetData()) + len(m.GetContext())
}

// reasonToHold returns why m should be withheld now, or holdNone.
func (f *filter) reasonToHold(m *raftpb.Message) holdReason {
	if f.mode == Off {
		return holdNone
	}
	if f.budget.isChargeable(m) {
		return holdChargeable
	}

	from := fabric.MemberID(m.GetFrom())
	switch m.GetType() {
	case raftpb.MsgApp, raftpb.MsgSnap, raftpb.MsgHeartbeat:
		if f.budget.doubtsVictory(from, m.GetTerm()) {
			return holdUnelected
		}
		if f.isFenced(m.GetTerm()) {
			return holdFenced
		}

	case raftpb.MsgVote, raftpb.MsgPreVote:
		return f.reasonToHoldCampaign(m)

	case raftpb.MsgPreVoteResp:
		// Delay a pre-vote grant if some member is known to have reached its term already. That
		// member's rejection should reach raft first, or raft would start a campaign that is
		// already lost.
		alreadyReached := f.raft.term < m.GetTerm() && m.GetTerm() <= f.leader.claim.term
		if isGrant(m) && alreadyReached {
			return holdTerm
		}

	case raftpb.MsgTimeoutNow:
		// Raft obeys this message whoever sends it, but only the leader may transfer leadership.
		if from != f.leader.claim.member && (f.defendsLeaderFrom(from) || f.contest.inElection()) {
			return holdLeader
		}
		if f.contest.fenced {
			return holdFenced
		}
	}
	return holdNone
}

// defendsLeaderFrom reports whether member id must be kept from starting an election.
func (f *filter) defendsLeaderFrom(id fabric.MemberID) bool {
	return f.detector.leaderHealthy() || f.budget.protectsLeaderFrom(f.roster.peer(id))
}

// isFenced reports whether messages from the leader of the given term must be withheld.
func (f *filter) isFenced(term uint64) bool {
	// A peer may announce a new term before raft learns of it. Suppose that this member has endorsed
	// m2, with both logs ending at entry 7, and that m2's row announces its campaign. If the old leader's
	// entry 8 were released now, raft would append it and refuse m2 its vote. That remains possible
	// after the vote request has been passed to raft, since other messages can overtake it. The candidate's
	// own raft is in the new term already, and must answer the old leader if that is still healthy.
	campaigns := f.leader.claim.member == f.cfg.Self
	if term < f.leader.claim.term && !campaigns && f.contest.inElection() {
		return true
	}

	// Messages from an older leader are also held while raft has appends to answer. etcd sends
	// only the last MsgAppResp of a Ready, so the response to the older leader would replace
	// the one for which the present leader waits.
	if term < f.raft.term {
		position := &f.raft.position
		return len(position.pending) > 0 && position.sourceTerm == f.raft.term
	}

	if f.contest.fenced && term <= f.leader.claim.term {
		return true
	}

	// An endorsement rests on the end of this member's log, and may outlast the fence.
	return f.endorser.binding && term <= f.endorser.last.term
}

// reasonToHoldCampaign is reasonToHold for a vote request or pre-vote.
func (f *filter) reasonToHoldCampaign(m *raftpb.Message) holdReason {
	from := fabric.MemberID(m.GetFrom())

	// A request that cannot raise raft's term disturbs nobody.
	if m.GetTerm() <= f.raft.term {
		return holdNone
	}

	// A vote request raises the term at once, so a disruptive member's must not reach raft.
	if m.GetType() == raftpb.MsgVote && f.guard.isUnsolicited(from, m.GetTerm()) {
		return holdDisruptive
	}

	// During an election one campaign passes, because a second could split the votes.
	if f.contest.inElection() {
		if f.isPreferred(m) {
			return holdNone
		}
		return holdElection
	}

	// Concurrent pre-votes could split them too.
	if m.GetType() == raftpb.MsgPreVote && f.preVotes.isOutranked(m) {
		return holdElection
	}

	// Raft's timer may fire first at a member that is the last resort. The arbiters would choose another.
	sender := f.roster.peer(from)
	isLastResort := sender != nil && sender.announces(flagApplyStalled)
	if m.GetType() == raftpb.MsgPreVote && isLastResort && f.abstention.majorityCanEndorse() {
		return holdElection
	}

	// Only the transferee may campaign against a healthy leader.
	if from != f.leader.transferee() && f.defendsLeaderFrom(from) {
		return holdLeader
	}
	return holdNone
}

// isPreferred reports whether m belongs to the one campaign that this member lets through during an
// election.
func (f *filter) isPreferred(m *raftpb.Message) bool {
	from := fabric.MemberID(m.GetFrom())
	isVote := m.GetType() == raftpb.MsgVote

	// The nominee needs no pre-vote. With grants from before the election, it could become a
	// candidate without the endorsements of a majority.
	if f.endorser.binding {
		return isVote && from == f.endorser.last.nominee
	}
	if f.pledge.isTo(from) {
		return true
	}

	// The claim still names a candidate after its campaign is over, so the term must match too.
	// Otherwise m2, having lost term 6, would get its pre-vote for term 7 past a member that has just
	// granted m4's. Both would campaign for term 7, and could split the votes.
	return isVote && f.leader.claim == campaignClaim(m.GetTerm(), from)
}

// isGrant reports whether m grants a pre-vote.
func isGrant(m *raftpb.Message) bool {
	return m.GetType() == raftpb.MsgPreVoteResp && !m.GetReject()
}

// noteGrant abandons the local raft's pre-vote if m is a grant for it that an election has overtaken.
func (f *filter) noteGrant(m *raftpb.Message) {
	if !isGrant(m) || f.mode != On || m.GetTerm() <= f.raft.term {
		return
	}

	electing := f.contest.fenced || f.endorser.binding
	if electing && !f.pledge.isTo(f.cfg.Self) {
		f.preVotes.supersedeOwn()
	}
}

// isOldGrant reports whether m grants a pre-vote of the local raft that is over. If an election has
// superseded that pre-vote, the grant would create a second candidate. If raft has already reached
// the grant's term, raft would wrongly count the grant for its current pre-vote.
func (f *filter) isOldGrant(m *raftpb.Message) bool {
	if !isGrant(m) || f.mode != On {
		return false
	}
	return f.preVotes.ignoreGrants || m.GetTerm() <= f.raft.term
}

// isOldVote reports whether m requests a vote for a term below raft's. Raft would ignore it.
func (f *filter) isOldVote(m *raftpb.Message) bool {
	return m.GetType() == raftpb.MsgVote && m.GetTerm() < f.raft.term && f.mode == On
}

// isOldTransfer reports whether a MsgTimeoutNow that was held during an election is obsolete. It
// remains valid only if its sender is still the leader. Otherwise it would start a second campaign.
func (f *filter) isOldTransfer(h *heldMessage) bool {
	if h.m.GetType() != raftpb.MsgTimeoutNow || h.reason != holdFenced || f.mode != On {
		return false
	}

	sender := leaderClaim(h.m.GetTerm(), fabric.MemberID(h.m.GetFrom()))
	return f.leader.claim != sender || f.detector.suspects
}

// isRefutedVictory reports whether the term in which a doubted member claimed to lead has gone to another
// member, or is over. Raft may not know that yet, and would follow the sender.
func (f *filter) isRefutedVictory(h *heldMessage) bool {
	if h.reason != holdUnelected {
		return false
	}

	sender := leaderClaim(h.m.GetTerm(), fabric.MemberID(h.m.GetFrom()))
	return f.leader.claim != sender && !sender.above(f.leader.claim)
}

// releaseNext reviews the held messages in order until it has released one, which it returns. The
// caller must record the effect of that message on raft, which matters for the later ones, and must
// call releaseNext again until it returns nil.
func (f *filter) releaseNext() *raftpb.Message {
	for f.reviewed < len(f.held) {
		h := &f.held[f.reviewed]
		f.reviewed++

		switch f.review(h) {
		case Discard:
			f.discard(h)
		case Pass:
			return f.release(h)
		}
	}

	f.compact()
	return nil
}

// releaseAll releases all held messages and returns them.
func (f *filter) releaseAll() (released []*raftpb.Message) {
	for i := range f.held {
		released = append(released, f.release(&f.held[i]))
	}
	f.compact()
	return released
}

// review returns the new verdict for a held message.
func (f *filter) review(h *heldMessage) Verdict {
	if h.reason == holdChargeable {
		return f.reviewResponse(h)
	}

	reason := f.reasonToHold(h.m)
	if reason == holdNone && f.staysHeldBack(h) {
		reason = holdLeader
		if h.reason == holdDisruptive || h.reason == holdUnelected {
			reason = h.reason
		}
	}

	if reason != holdNone {
		if f.now < h.until {
			return Hold
		}
		// The time is up (invariant E3), although the reason remains.
		if f.isStale(h.m, reason) {
			return Discard
		}
	}

	// The message may have become obsolete while it was held.
	f.noteGrant(h.m)
	if f.isOldVote(h.m) || f.isOldGrant(h.m) || f.isOldTransfer(h) || f.isRefutedVictory(h) {
		return Discard
	}
	return Pass
}

// reviewResponse is review for a response with a higher term. The sender is charged if this member has
// remained a healthy leader for as long as the response can be held.
func (f *filter) reviewResponse(h *heldMessage) Verdict {
	if !f.budget.isChargeable(h.m) {
		if admitted := f.guard.admitTerm(h.m); !admitted {
			return Discard
		}
		return Pass
	}
	if f.now < h.until {
		return Hold
	}

	sender := f.roster.peer(fabric.MemberID(h.m.GetFrom()))
	f.guard.reportIfExhausted(sender)
	f.budget.charge(sender)
	return Pass
}

// staysHeldBack reports whether a held message must remain held although an identical new message
// would pass.
func (f *filter) staysHeldBack(h *heldMessage) bool {
	switch {
	case h.reason == holdDisruptive:
		return !f.guard.isSolicited(fabric.MemberID(h.m.GetFrom()), h.m.GetTerm())
	case h.reason == holdUnelected:
		// The end of the leader's term, which the sender may have caused, does not confirm its victory.
		victory := leaderClaim(h.m.GetTerm(), fabric.MemberID(h.m.GetFrom()))
		return victory.above(f.leader.claim) && f.budget.majorityIsUnawareOf(victory)
	case h.reason == holdFenced || f.mode != On:
		return false
	case h.m.GetTerm() <= f.raft.term || f.isPreferred(h.m):
		return false
	}

	// An endorsement supersedes the pre-votes that were held before it. Suppose that m4's pre-vote for
	// term 6 is held when all endorse m2, which requests votes for term 6 and crashes. If the pre-vote
	// were released now, m4 could campaign for a term whose votes have gone to m2.
	isPreVote := h.m.GetType() == raftpb.MsgPreVote
	if isPreVote && f.endorser.last.attempt != 0 && h.since <= f.endorser.givenAt {
		return true
	}

	// A campaign that competed with the winner may have a higher term than the new leader, which a
	// majority does not follow yet. A member that hears no majority suspects no peer, so it may trust a
	// leader that is long gone. It lets pre-votes pass, as it does when they arrive.
	if h.reason == holdElection {
		return f.detector.trustsLeader() && (!isPreVote || f.roster.hearsMajority())
	}

	// A pre-vote against a healthy leader stays held once that leader is lost. Members would release
	// it at different times, and the coming election does not need it.
	return isPreVote && f.abstention.majorityCanEndorse()
}

// isStale reports whether a message that has been held for the maximum time should be dropped and
// not released.
func (f *filter) isStale(m *raftpb.Message, reason holdReason) bool {
	switch {
	case reason == holdFenced:
		// An endorsement, or the campaign that has followed it, rests on the end of this member's log.
		return f.endorser.binding || m.GetTerm() < f.leader.claim.term
	case reason == holdTerm:
		return false
	case reason == holdDisruptive || reason == holdUnelected || reason == holdChargeable:
		return true
	case m.GetType() == raftpb.MsgPreVote:
		// Some members would grant it together with later ones, which creates a second candidate.
		return true
	case reason == holdLeader:
		// With either setting, raft reintegrates the candidate without this campaign.
		return f.cfg.PreVote || f.cfg.CheckQuorum
	}

	// The next candidate would lack a vote that went to one that has failed.
	return !f.roster.hears(fabric.MemberID(m.GetFrom()))
}

// release moves a held message to Output.Release and returns it.
func (f *filter) release(h *heldMessage) *raftpb.Message {
	m := f.take(h)
	f.output.Release = append(f.output.Release, m)
	return m
}

// discard moves a held message to Output.Discard.
func (f *filter) discard(h *heldMessage) {
	m := f.take(h)
	f.report(EventDiscarded, m, "")
	f.output.Discard = append(f.output.Discard, m)
}

// take returns a held message, and leaves its slot empty.
func (f *filter) take(h *heldMessage) *raftpb.Message {
	m := h.m
	h.m = nil
	f.heldBytes -= h.size
	return m
}

// compact ends a review by removing the empty slots.
func (f *filter) compact() {
	f.held = slices.DeleteFunc(f.held, func(h heldMessage) bool { return h.m == nil })
	f.reviewed = 0
}

// report emits an event about the sender and term of m.
func (f *filter) report(kind EventKind, m *raftpb.Message, reason string) {
	f.event(Event{Kind: kind, Member: fabric.MemberID(m.GetFrom()), Term: m.GetTerm(), Reason: reason})
}

func (f *filter) addTimers(next *earliest) {
	for _, h := range f.held {
		next.add(h.until)
	}
}
