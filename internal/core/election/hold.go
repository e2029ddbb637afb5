package election

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// A gate decides when a received message may be passed to raft, and keeps it until then.
type gate struct {
	facts
	pledge     *pledge
	preVotes   *preVotes
	detector   *detector
	abstention *abstention
	endorser   *endorser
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
)

// campaignHoldReasons maps the reasons for holding a campaign to their names in events.
var campaignHoldReasons = map[holdReason]string{
	holdElection:   "election",
	holdLeader:     "leader",
	holdDisruptive: "disruptive",
}

// admit returns the verdict for a message that has just arrived. With Hold, it also returns the time
// by which the message must be reviewed.
func (g *gate) admit(m *raftpb.Message) (v Verdict, until time.Duration) {
	admitted := g.guard.admitTerm(m)
	if !admitted {
		g.guard.reportRefused(m)
		return Discard, 0
	}

	g.noteGrant(m)
	if g.isOldGrant(m) || g.isOldVote(m) {
		g.report(EventDiscarded, m, "")
		return Discard, 0
	}

	reason := g.reasonToHold(m)
	if reason == holdNone {
		return Pass, 0
	}
	return g.hold(m, reason)
}

// hold withholds a message from raft, if the mode and the limits allow that.
func (g *gate) hold(m *raftpb.Message, reason holdReason) (v Verdict, until time.Duration) {
	// Of a member's vote requests, and of its pre-votes, hold only the one with the highest term.
	// Older ones are obsolete, and a peer could send any number of them.
	if i := g.indexOfRequest(m); i >= 0 {
		if g.held[i].m.GetTerm() > m.GetTerm() {
			return Discard, 0
		}
		g.discard(&g.held[i])
		g.held = slices.Delete(g.held, i, i+1)
	}

	// Mode Observe reports the decision without acting on it.
	if name := campaignHoldReasons[reason]; name != "" {
		g.report(EventHeldBack, m, name)
	}
	if g.mode != On {
		return Pass, 0
	}

	size := messageSize(m)
	if len(g.held) == g.cfg.MaxHeld || g.heldBytes+size > g.cfg.MaxHeldBytes {
		g.report(EventOverflow, m, "")
		return Pass, 0
	}

	until = g.now + g.cfg.Hold
	if reason == holdTerm {
		// The grant only waits for a rejection, which takes one round trip.
		until = g.now + g.cfg.AttemptTimeout/2
	}
	g.held = append(g.held, heldMessage{m: m, reason: reason, since: g.now, until: until, size: size})
	g.heldBytes += size
	return Hold, until
}

// indexOfRequest returns the index of a held vote request or pre-vote with the type and sender of m,
// or -1.
func (g *gate) indexOfRequest(m *raftpb.Message) int {
	if m.GetType() != raftpb.MsgVote && m.GetType() != raftpb.MsgPreVote {
		return -1
	}
	return slices.IndexFunc(g.held, func(h heldMessage) bool {
		return h.m.GetType() == m.GetType() && h.m.GetFrom() == m.GetFrom()
	})
}

// messageSize returns the size of a message as counted against MaxHeldBytes.
func messageSize(m *raftpb.Message) (n int) {
	for _, e := range m.GetEntries() {
		n += len(e.GetData())
	}
	return n + len(m.GetSnapshot().GetData()) + len(m.GetContext())
}

// reasonToHold returns why m should be withheld now, or holdNone.
func (g *gate) reasonToHold(m *raftpb.Message) holdReason {
	if g.mode == Off {
		return holdNone
	}

	switch m.GetType() {
	case raftpb.MsgApp, raftpb.MsgSnap, raftpb.MsgHeartbeat:
		if g.isFenced(m.GetTerm()) {
			return holdFenced
		}

	case raftpb.MsgVote, raftpb.MsgPreVote:
		return g.reasonToHoldCampaign(m)

	case raftpb.MsgPreVoteResp:
		// Delay a pre-vote grant if some member is known to have reached its term already. That
		// member's rejection should reach raft first, or raft would start a campaign that is
		// already lost.
		alreadyReached := g.raft.term < m.GetTerm() && m.GetTerm() <= g.leader.claim.term
		if isGrant(m) && alreadyReached {
			return holdTerm
		}

	case raftpb.MsgTimeoutNow:
		// Raft obeys this message whoever sends it, but only the leader may transfer leadership.
		fromClaimant := fabric.MemberID(m.GetFrom()) == g.leader.claim.member
		if !fromClaimant && (g.detector.leaderHealthy() || g.contest.inElection()) {
			return holdLeader
		}
		if g.contest.fenced {
			return holdFenced
		}
	}
	return holdNone
}

// isFenced reports whether messages from the leader of the given term must be withheld.
func (g *gate) isFenced(term uint64) bool {
	// A peer may announce a new term before raft learns of it. Suppose that this member has endorsed
	// m2, with both logs ending at entry 7, and that m2's row announces its campaign. If the old leader's
	// entry 8 were released now, raft would append it and refuse m2 its vote. That remains possible
	// after the vote request has been passed to raft, since other messages can overtake it.
	if term < g.leader.claim.term && g.contest.inElection() {
		return true
	}

	// Messages from an older leader are also held while raft has appends to answer. etcd sends
	// only the last MsgAppResp of a Ready, so the response to the older leader would replace
	// the one that shows where the log ends.
	if term < g.raft.term {
		position := &g.raft.position
		return len(position.pending) > 0 && position.sourceTerm == g.raft.term
	}

	if g.contest.fenced && term <= g.leader.claim.term {
		return true
	}

	// An endorsement rests on the end of this member's log, and may outlast the fence.
	return g.endorser.binding && term <= g.endorser.last.term
}

// reasonToHoldCampaign is reasonToHold for a vote request or pre-vote.
func (g *gate) reasonToHoldCampaign(m *raftpb.Message) holdReason {
	from := fabric.MemberID(m.GetFrom())

	// A request that cannot raise raft's term disturbs nobody.
	if m.GetTerm() <= g.raft.term {
		return holdNone
	}

	// A vote request raises the term at once, so a disruptive member's must not reach raft.
	if m.GetType() == raftpb.MsgVote && g.guard.isUnsolicited(from, m.GetTerm()) {
		return holdDisruptive
	}

	// During an election one campaign passes, because a second could split the votes.
	if g.contest.inElection() {
		if g.isPreferred(m) {
			return holdNone
		}
		return holdElection
	}

	// Concurrent pre-votes could split them too.
	if m.GetType() == raftpb.MsgPreVote && g.preVotes.isOutranked(m) {
		return holdElection
	}

	// Only the transferee may campaign against a healthy leader.
	if from != g.leader.transferee() && g.detector.leaderHealthy() {
		return holdLeader
	}
	return holdNone
}

// isPreferred reports whether m belongs to the one campaign that this member lets through during an
// election.
func (g *gate) isPreferred(m *raftpb.Message) bool {
	from := fabric.MemberID(m.GetFrom())
	isVote := m.GetType() == raftpb.MsgVote

	// The nominee needs no pre-vote. With grants from before the election, it could become a
	// candidate without the endorsements of a majority.
	if g.endorser.binding {
		return isVote && from == g.endorser.last.nominee
	}
	if g.pledge.isTo(from) {
		return true
	}

	// The claim still names a candidate after its campaign is over, so the term must match too.
	// Otherwise m2, having lost term 6, would get its pre-vote for term 7 past a member that has just
	// granted m4's. Both would campaign for term 7, and could split the votes.
	return isVote && g.leader.claim == campaignClaim(m.GetTerm(), from)
}

// isGrant reports whether m grants a pre-vote.
func isGrant(m *raftpb.Message) bool {
	return m.GetType() == raftpb.MsgPreVoteResp && !m.GetReject()
}

// noteGrant abandons the local raft's pre-vote if m is a grant for it that an election has overtaken.
func (g *gate) noteGrant(m *raftpb.Message) {
	if !isGrant(m) || g.mode != On || m.GetTerm() <= g.raft.term {
		return
	}

	electing := g.contest.fenced || g.endorser.binding
	if electing && !g.pledge.isTo(g.cfg.Self) {
		g.preVotes.supersedeOwn()
	}
}

// isOldGrant reports whether m grants a pre-vote of the local raft that is over. If an election has
// superseded that pre-vote, the grant would create a second candidate. If raft has already reached
// the grant's term, raft would wrongly count the grant for its current pre-vote.
func (g *gate) isOldGrant(m *raftpb.Message) bool {
	if !isGrant(m) || g.mode != On {
		return false
	}
	return g.preVotes.ignoreGrants || m.GetTerm() <= g.raft.term
}

// isOldVote reports whether m requests a vote for a term below raft's. Raft would ignore it.
func (g *gate) isOldVote(m *raftpb.Message) bool {
	return m.GetType() == raftpb.MsgVote && m.GetTerm() < g.raft.term && g.mode == On
}

// isOldTransfer reports whether a MsgTimeoutNow that was held during an election is obsolete. It
// remains valid only if its sender is still the leader. Otherwise it would start a second campaign.
func (g *gate) isOldTransfer(h *heldMessage) bool {
	if h.m.GetType() != raftpb.MsgTimeoutNow || h.reason != holdFenced || g.mode != On {
		return false
	}

	sender := leaderClaim(h.m.GetTerm(), fabric.MemberID(h.m.GetFrom()))
	return g.leader.claim != sender || g.detector.suspects
}

// releaseNext reviews the held messages in order until it has released one, which it returns. The
// caller must record the effect of that message on raft, which matters for the later ones, and must
// call releaseNext again until it returns nil.
func (g *gate) releaseNext() *raftpb.Message {
	for g.reviewed < len(g.held) {
		h := &g.held[g.reviewed]
		g.reviewed++

		switch g.review(h) {
		case Discard:
			g.discard(h)
		case Pass:
			return g.release(h)
		}
	}

	g.compact()
	return nil
}

// releaseAll releases all held messages and returns them.
func (g *gate) releaseAll() (released []*raftpb.Message) {
	for i := range g.held {
		released = append(released, g.release(&g.held[i]))
	}
	g.compact()
	return released
}

// review returns the new verdict for a held message.
func (g *gate) review(h *heldMessage) Verdict {
	reason := g.reasonToHold(h.m)
	if reason == holdNone && g.staysHeldBack(h) {
		reason = holdLeader
		if h.reason == holdDisruptive {
			reason = holdDisruptive
		}
	}

	if reason != holdNone {
		if g.now < h.until {
			return Hold
		}
		// The time is up (invariant E3), although the reason remains.
		if g.isStale(h.m, reason) {
			return Discard
		}
	}

	// The message may have become obsolete while it was held.
	g.noteGrant(h.m)
	if g.isOldVote(h.m) || g.isOldGrant(h.m) || g.isOldTransfer(h) {
		return Discard
	}
	return Pass
}

// staysHeldBack reports whether a held campaign must remain held although an identical new message
// would pass.
func (g *gate) staysHeldBack(h *heldMessage) bool {
	switch {
	case h.reason == holdDisruptive:
		return !g.guard.isSolicited(fabric.MemberID(h.m.GetFrom()), h.m.GetTerm())
	case h.reason == holdFenced || g.mode != On:
		return false
	case h.m.GetTerm() <= g.raft.term || g.isPreferred(h.m):
		return false
	}

	// An endorsement supersedes the pre-votes that were held before it. Suppose that m4's pre-vote for
	// term 6 is held when all endorse m2, which requests votes for term 6 and crashes. If the pre-vote
	// were released now, m4 could campaign for a term whose votes have gone to m2.
	isPreVote := h.m.GetType() == raftpb.MsgPreVote
	if isPreVote && g.endorser.last.attempt != 0 && h.since <= g.endorser.givenAt {
		return true
	}

	// A campaign that competed with the winner may have a higher term than the new leader, which a
	// majority does not follow yet. A member that hears no majority suspects nobody, so it may trust a
	// leader that is long gone. It lets pre-votes pass, as it does when they arrive.
	if h.reason == holdElection {
		return g.detector.trustsLeader() && (!isPreVote || g.roster.hearsMajority())
	}

	// A pre-vote against a healthy leader stays held once that leader is lost. Members would release
	// it at different times, and the coming election does not need it.
	return isPreVote && g.abstention.majorityCanEndorse()
}

// isStale reports whether a campaign that has been held for the maximum time should be dropped and
// not released.
func (g *gate) isStale(m *raftpb.Message, reason holdReason) bool {
	switch {
	case reason == holdFenced || reason == holdTerm:
		return false
	case reason == holdDisruptive:
		return true
	case m.GetType() == raftpb.MsgPreVote:
		// Some members would grant it together with later ones, which creates a second candidate.
		return true
	case reason == holdLeader:
		// With either setting, raft reintegrates the candidate without this campaign.
		return g.cfg.PreVote || g.cfg.CheckQuorum
	}

	// The next candidate would lack a vote that went to one that has failed.
	return !g.roster.hears(fabric.MemberID(m.GetFrom()))
}

// release moves a held message to Output.Release and returns it.
func (g *gate) release(h *heldMessage) *raftpb.Message {
	m := g.take(h)
	g.output.Release = append(g.output.Release, m)
	return m
}

// discard moves a held message to Output.Discard.
func (g *gate) discard(h *heldMessage) {
	m := g.take(h)
	g.report(EventDiscarded, m, "")
	g.output.Discard = append(g.output.Discard, m)
}

// take returns a held message, and leaves its slot empty.
func (g *gate) take(h *heldMessage) *raftpb.Message {
	m := h.m
	h.m = nil
	g.heldBytes -= h.size
	return m
}

// compact ends a review by removing the empty slots.
func (g *gate) compact() {
	g.held = slices.DeleteFunc(g.held, func(h heldMessage) bool { return h.m == nil })
	g.reviewed = 0
}

// report emits an event about the sender and term of m.
func (g *gate) report(kind EventKind, m *raftpb.Message, reason string) {
	g.event(Event{Kind: kind, Member: fabric.MemberID(m.GetFrom()), Term: m.GetTerm(), Reason: reason})
}

func (g *gate) addTimers(next *earliest) {
	for _, h := range g.held {
		next.add(h.until)
	}
}
