package election

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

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
	holdElection              // vote request that competes with the candidate that this member supports
	holdLeader                // campaign against a healthy leader
	holdTerm                  // pre-vote grant for a term that other members have already reached
	holdDisruptive            // campaign too soon after the same member's previous one
)

// campaignHoldReasons maps the reasons for holding a campaign to their names in events.
var campaignHoldReasons = map[holdReason]string{holdElection: "election", holdLeader: "leader", holdDisruptive: "disruptive"}

// Receive decides whether an incoming message is passed to raft, held or discarded. The message
// also counts as a heartbeat of its sender, so unless it is a forwarded message the caller must
// have verified that From is the peer it came from.
func (a *Arbiter) Receive(now time.Duration, m *raftpb.Message) Verdict {
	a.setNow(now)
	if p := a.peer(fabric.MemberID(m.GetFrom())); p != nil && !forwarded(m) {
		a.noteAlive(p)
	}
	a.measureRoundTrip(m)
	if t := m.GetType(); t == raftpb.MsgPreVote || t == raftpb.MsgVote {
		a.own.raftTimedOutAt = a.now
	}
	if m.GetType() == raftpb.MsgTimeoutNow {
		a.apply.transferTerm = m.GetTerm() + 1
	}
	a.stepIfDue()
	if m.GetType() == raftpb.MsgPreVote && m.GetTerm() > a.term {
		a.notePreVote(m)
	}
	if p := a.peer(fabric.MemberID(m.GetFrom())); p != nil && m.GetType() == raftpb.MsgVote {
		a.noteCampaign(p, m.GetTerm())
	}
	if a.isRefused(m) {
		a.reportRefused(m)
		return Discard
	}
	if a.isOldGrant(m) || a.isOldVote(m) {
		a.event(Event{Kind: EventDiscarded, Member: fabric.MemberID(m.GetFrom()), Term: m.GetTerm()})
		return Discard
	}
	reason := a.reasonToHold(m)
	if reason != holdNone && a.replaceHeld(m) {
		return Discard
	}
	if reason == holdNone || !a.hold(m, reason) {
		before, bound := a.claim, a.pledgedTo
		a.observeDelivered(m)
		if a.claim != before || a.pledgedTo != bound {
			a.step()
		}
		return Pass
	}
	return Hold
}

// isOldGrant reports whether m grants a pre-vote of the local raft that is over. If an election has
// superseded that pre-vote, the grant would create a second candidate. If raft has already reached
// the grant's term, raft would wrongly count the grant for its current pre-vote.
func (a *Arbiter) isOldGrant(m *raftpb.Message) bool {
	if m.GetType() != raftpb.MsgPreVoteResp || m.GetReject() || a.mode() != On {
		return false
	}
	if m.GetTerm() <= a.term {
		return true
	}
	if (a.fenced || a.endorsing) && (a.pledgedTo != a.cfg.Self || a.now >= a.pledgedUntil) {
		a.ignoreGrants = true
	}
	return a.ignoreGrants
}

// isOldVote reports whether m requests a vote for a term below raft's. Raft would ignore it.
func (a *Arbiter) isOldVote(m *raftpb.Message) bool {
	return m.GetType() == raftpb.MsgVote && m.GetTerm() < a.term && a.mode() == On
}

// isOldTransfer reports whether a MsgTimeoutNow that was held during an election is obsolete. It
// remains valid only if its sender is still the leader. Otherwise it would start a second campaign.
func (a *Arbiter) isOldTransfer(h *heldMessage) bool {
	leads := claim{h.m.GetTerm(), fabric.MemberID(h.m.GetFrom()), claimLead}
	return h.m.GetType() == raftpb.MsgTimeoutNow && h.reason == holdFenced && a.mode() == On && (a.claim != leads || a.suspects)
}

// forwarded reports whether m is of a type that raft forwards, in which case From names the
// original sender and not the last hop.
func forwarded(m *raftpb.Message) bool {
	switch m.GetType() {
	case raftpb.MsgProp, raftpb.MsgReadIndex, raftpb.MsgTransferLeader:
		return true
	}
	return false
}

// hold withholds a message from raft. It returns false if the mode or the limits do not allow that.
func (a *Arbiter) hold(m *raftpb.Message, why holdReason) bool {
	if reason := campaignHoldReasons[why]; reason != "" {
		a.event(Event{Kind: EventHeldBack, Member: fabric.MemberID(m.GetFrom()), Term: m.GetTerm(), Reason: reason})
	}
	if a.mode() != On {
		return false
	}
	size := messageSize(m)
	if len(a.held) == a.cfg.MaxHeld || a.heldBytes+size > a.cfg.MaxHeldBytes {
		a.event(Event{Kind: EventOverflow, Member: fabric.MemberID(m.GetFrom()), Term: m.GetTerm()})
		return false
	}
	until := a.now + a.cfg.Hold
	if why == holdTerm {
		until = a.now + a.cfg.AttemptTimeout/2
	}
	a.held = append(a.held, heldMessage{m, why, a.now, until, size})
	a.heldBytes += size
	a.deadline = min(a.deadline, until)
	return true
}

// replaceHeld ensures that at most one vote request and one pre-vote per member are held, namely
// those with the highest term. Older ones are obsolete, and a peer could send any number of them.
// It reports whether m itself is obsolete.
func (a *Arbiter) replaceHeld(m *raftpb.Message) (over bool) {
	if m.GetType() != raftpb.MsgVote && m.GetType() != raftpb.MsgPreVote || a.mode() != On {
		return false
	}
	i := slices.IndexFunc(a.held, func(h heldMessage) bool { return h.m.GetType() == m.GetType() && h.m.GetFrom() == m.GetFrom() })
	if i < 0 {
		return false
	}
	if a.held[i].m.GetTerm() > m.GetTerm() {
		return true
	}
	a.event(Event{Kind: EventDiscarded, Member: fabric.MemberID(m.GetFrom()), Term: a.held[i].m.GetTerm()})
	a.output.Discard = append(a.output.Discard, a.held[i].m)
	a.heldBytes -= a.held[i].size
	a.held = slices.Delete(a.held, i, i+1)
	return false
}

// reasonToHold returns why m should be withheld now, or holdNone.
func (a *Arbiter) reasonToHold(m *raftpb.Message) holdReason {
	if a.mode() == Off {
		return holdNone
	}
	from := fabric.MemberID(m.GetFrom())
	switch m.GetType() {
	case raftpb.MsgApp, raftpb.MsgSnap, raftpb.MsgHeartbeat:
		// Hold the messages of a leader that is being replaced. A peer may announce a new term
		// before raft learns of it. Until then raft would still accept entries from the old leader,
		// and its log could grow longer than the chosen candidate's. That remains possible after
		// the vote request has been passed to raft, since other messages can overtake it.
		//
		// Messages from an older leader are also held while raft has appends to answer. etcd sends
		// only the last MsgAppResp of a Ready, so the response to the older leader would replace
		// the one that shows where the log ends.
		t := m.GetTerm()
		if t < a.term && len(a.position.pending) > 0 && a.position.sourceTerm == a.term || t >= a.term && (a.fenced && t <= a.claim.term || a.endorsing && t <= a.endorsement.term) || a.inElection() && t < a.claim.term {
			return holdFenced
		}
	case raftpb.MsgVote, raftpb.MsgPreVote:
		switch {
		case m.GetTerm() <= a.term:
		case m.GetType() == raftpb.MsgVote && a.isUnsolicited(from, m.GetTerm()):
			return holdDisruptive
		case a.inElection():
			if !a.isPreferred(m) {
				return holdElection
			}
		case m.GetType() == raftpb.MsgPreVote && a.isOutranked(m):
			return holdElection
		case a.claim.kind == claimLead && from != a.transferee() && a.leaderHealthy():
			return holdLeader
		}
	case raftpb.MsgPreVoteResp:
		// Delay a pre-vote grant if some member is known to have reached its term already. That
		// member's rejection should reach raft first, or raft would start a campaign that is
		// already lost.
		if !m.GetReject() && m.GetTerm() > a.term && m.GetTerm() <= a.claim.term {
			return holdTerm
		}
	case raftpb.MsgTimeoutNow:
		switch {
		case from != a.claim.member && (a.claim.kind == claimLead && a.leaderHealthy() || a.inElection()):
			return holdLeader
		case a.fenced:
			return holdFenced
		}
	}
	return holdNone
}

// AcceptsHeartbeat reports whether a raft heartbeat would be passed to raft now and this member
// does not suspect the leader. Unlike Receive, it does not update the failure detector.
func (a *Arbiter) AcceptsHeartbeat(heartbeat *raftpb.Message) bool {
	return !a.suspects && a.reasonToHold(heartbeat) == holdNone
}

// inElection reports whether an election is in progress, during which the arbiter holds back all
// campaigns but one. That period begins when this member withholds the leader's messages, declares
// support for a candidate or may have voted. It ends when a leader is elected or the campaign times
// out.
func (a *Arbiter) inElection() bool {
	return a.fenced || a.endorsing || a.pledgedTo != 0 && a.now < a.pledgedUntil || a.claim.kind == claimCampaign && !a.suspects && a.now < a.claimSince+campaignTimeouts*a.cfg.AttemptTimeout
}

// isOutranked reports whether a member with a more up-to-date log than the sender of m, or an equal
// log and a lower ID, is also asking for pre-votes. Raft grants any number of pre-votes, so two
// pre-candidates could both get a majority. The arbiter therefore passes a pre-vote only if its
// sender ranks above the previous one.
func (a *Arbiter) isOutranked(m *raftpb.Message) bool {
	is := preCandidateOf(m)
	return a.preCandidate.id != is.id && a.now < a.preCandidateUntil && a.hears(a.preCandidate.id) && a.preCandidate.outranks(is)
}

// preCandidate is a member that asks for pre-votes.
type preCandidate struct {
	id   fabric.MemberID
	last entry
}

func preCandidateOf(m *raftpb.Message) preCandidate {
	return preCandidate{fabric.MemberID(m.GetFrom()), entry{m.GetLogTerm(), m.GetIndex()}}
}

func (r preCandidate) outranks(o preCandidate) bool {
	return o.last.less(r.last) || o.last == r.last && r.id < o.id
}

// notePreVote records a pre-vote that the local raft received or sent. The pre-candidate is
// remembered for longer than any competing pre-vote can be held.
func (a *Arbiter) notePreVote(m *raftpb.Message) {
	r := preCandidateOf(m)
	if a.now < a.preCandidateUntil && !r.outranks(a.preCandidate) {
		return
	}
	if p := a.peer(r.id); p != nil {
		if a.isTooSoon(p.preVotedAt) {
			return
		}
		p.preVotedAt = a.now
	}
	a.preCandidate, a.preCandidateUntil = r, a.now+2*a.cfg.Hold
}

// isTooSoon reports whether less than half a Backoff has passed since a member's previous request
// at the given time. Raft waits a full election timeout between requests, and a member that floods
// requests must not block the others.
func (a *Arbiter) isTooSoon(at time.Duration) bool { return at != 0 && a.now < at+a.cfg.Backoff/2 }

// isPreferred reports whether m belongs to the one campaign that this member lets through during an
// election. Two kinds of messages do not, even if they come from the right member:
//
//   - A pre-vote from the member chosen to campaign. That member needs none, and with grants from
//     before the election it could become a candidate without the declared support of a majority.
//   - Requests from a candidate whose campaign is over, although a.claim still names that
//     candidate.
func (a *Arbiter) isPreferred(m *raftpb.Message) bool {
	id := fabric.MemberID(m.GetFrom())
	if a.endorsing {
		return id == a.endorsement.nominee && m.GetType() == raftpb.MsgVote
	}
	ask := claim{m.GetTerm(), id, claimCampaign}
	return a.pledgedTo == id && a.now < a.pledgedUntil || a.claim == ask && m.GetType() == raftpb.MsgVote
}

// transferee returns the member to which the leader is transferring leadership, or 0.
func (a *Arbiter) transferee() fabric.MemberID {
	if a.claim.member == a.cfg.Self {
		return a.transfer
	}
	if p := a.peer(a.claim.member); p != nil && p.seen && p.row.claim == a.claim {
		return p.row.transfer
	}
	return 0
}

// leaderHealthy reports whether a majority of voters, according to the state that they publish,
// hear the leader and see it make progress.
func (a *Arbiter) leaderHealthy() bool {
	return a.majority(func(id fabric.MemberID) bool {
		if id == a.cfg.Self {
			return !a.suspects && a.hearsMajority()
		}
		p := a.peer(id)
		return !p.suspected() && p.seen && p.row.claim == a.claim && !p.row.is(flagSuspects)
	})
}

// reviewHeld releases or discards the held messages that need no longer be held. It reports whether
// it released any.
func (a *Arbiter) reviewHeld() (released bool) {
	kept := a.held[:0]
	for _, h := range a.held {
		reason := a.reasonToHold(h.m)
		if reason == holdNone && a.staysHeldBack(&h) {
			reason = holdLeader
			if h.reason == holdDisruptive {
				reason = holdDisruptive
			}
		}
		switch {
		case reason != holdNone && a.now < h.until:
			kept = append(kept, h)
			continue
		case reason != holdNone && a.isStale(h.m, reason), a.isOldVote(h.m), a.isOldGrant(h.m), a.isOldTransfer(&h):
			a.event(Event{Kind: EventDiscarded, Member: fabric.MemberID(h.m.GetFrom()), Term: h.m.GetTerm()})
			a.output.Discard = append(a.output.Discard, h.m)
		default:
			a.release(h.m)
			released = true
		}
		a.heldBytes -= h.size
	}
	clear(a.held[len(kept):])
	a.held = kept
	return released
}

// staysHeldBack reports whether a held campaign must remain held although an identical new message
// would pass. This applies to:
//
//   - A pre-vote that was held before this member last declared support for a candidate, which
//     supersedes it.
//   - A pre-vote that was held because the leader was healthy, once that leader is lost. Members
//     would release it at different times, and the coming election does not need it.
//   - A campaign that competed with the winner. Its term may exceed that of the new leader, which a
//     majority does not follow yet.
func (a *Arbiter) staysHeldBack(h *heldMessage) bool {
	if h.reason == holdDisruptive {
		return !a.isSolicited(fabric.MemberID(h.m.GetFrom()), h.m.GetTerm())
	}
	if h.reason == holdFenced || h.m.GetTerm() <= a.term || a.mode() != On || a.isPreferred(h.m) {
		return false
	}
	isPreVote := h.m.GetType() == raftpb.MsgPreVote
	if isPreVote && a.endorsement.attempt != 0 && h.since <= a.endorsedAt {
		return true
	}
	if h.reason == holdElection {
		return a.claim.kind == claimLead && !a.suspects
	}
	return isPreVote && a.majority(a.canEndorse)
}

// isStale reports whether a campaign that has been held for the maximum time should be dropped and
// not released. This applies to:
//
//   - A pre-vote. Some members would grant it together with later ones, which creates a second
//     candidate.
//   - A campaign against a healthy leader, provided that PreVote or CheckQuorum lets raft
//     reintegrate the candidate without an election.
//   - A vote request from a candidate that has failed. The next candidate would lack that vote.
func (a *Arbiter) isStale(m *raftpb.Message, reason holdReason) bool {
	switch reason {
	case holdFenced, holdTerm:
		return false
	case holdDisruptive:
		return true
	case holdLeader:
		return m.GetType() == raftpb.MsgPreVote || a.cfg.PreVote || a.cfg.CheckQuorum
	}
	return m.GetType() == raftpb.MsgPreVote || !a.hears(fabric.MemberID(m.GetFrom()))
}

func (a *Arbiter) release(m *raftpb.Message) {
	a.output.Release = append(a.output.Release, m)
	a.observeDelivered(m)
}

func (a *Arbiter) releaseAll() {
	for _, h := range a.held {
		a.release(h.m)
	}
	clear(a.held)
	a.held, a.heldBytes = a.held[:0], 0
}
