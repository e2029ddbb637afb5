package election

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// heldMessage is a message that raft does not have yet.
type heldMessage struct {
	m      *raftpb.Message
	reason holdReason
	since  time.Duration
	until  time.Duration
	size   int
}

// holdReason is why a message is held.
type holdReason uint8

const (
	holdNone       holdReason = iota
	holdFenced                // from a leader that a majority suspects
	holdElection              // campaign beside the preferred one
	holdLeader                // campaign against a working leader
	holdTerm                  // grant of a pre-vote for a term that others have left
	holdDisruptive            // campaign too soon after another one of the same member
)

// campaignHoldReasons are the reasons for holding campaigns, as events name them.
var campaignHoldReasons = map[holdReason]string{holdElection: "election", holdLeader: "leader", holdDisruptive: "disruptive"}

// Receive says what to do with a message for raft. It counts as a sign of life of its sender:
// except for forwarded messages, From has to be the peer that it came from.
func (a *Arbiter) Receive(now time.Duration, m *raftpb.Message) Verdict {
	a.setNow(now)
	if p := a.peer(fabric.MemberID(m.GetFrom())); p != nil && !forwarded(m) {
		a.noteAlive(p)
	}
	a.measureRoundTrip(m)
	if t := m.GetType(); t == raftpb.MsgPreVote || t == raftpb.MsgVote {
		a.own.raftTimedOutAt = a.now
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

// isOldGrant reports whether m grants a pre-vote of this member's raft that is over. If an election
// has replaced that pre-vote, a grant would make a second candidate. A grant for a term that raft
// has already reached would be counted for its present pre-vote, which is for the term after that.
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

// isOldVote reports whether m asks for a vote in a term that raft has left. raft would ignore it.
func (a *Arbiter) isOldVote(m *raftpb.Message) bool {
	return m.GetType() == raftpb.MsgVote && m.GetTerm() < a.term && a.mode() == On
}

// isOldTransfer reports whether a held MsgTimeoutNow comes too late. It was held because of an
// election, and is good only if its sender turned out to lead on. Otherwise it would start a second
// campaign.
func (a *Arbiter) isOldTransfer(h *heldMessage) bool {
	leads := claim{h.m.GetTerm(), fabric.MemberID(h.m.GetFrom()), claimLead}
	return h.m.GetType() == raftpb.MsgTimeoutNow && h.reason == holdFenced && a.mode() == On && (a.claim != leads || a.suspects)
}

// forwarded reports whether From is the member that first sent the message, not the one that it
// came from.
func forwarded(m *raftpb.Message) bool {
	switch m.GetType() {
	case raftpb.MsgProp, raftpb.MsgReadIndex, raftpb.MsgTransferLeader:
		return true
	}
	return false
}

// hold keeps a message, if mode and bounds allow it.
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

// replaceHeld keeps only one held request of each kind and member, that for the highest term: the
// others are over, and there may be any number of them. It reports whether m itself is over.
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

// reasonToHold is why a message should be held now.
func (a *Arbiter) reasonToHold(m *raftpb.Message) holdReason {
	if a.mode() == Off {
		return holdNone
	}
	from := fabric.MemberID(m.GetFrom())
	switch m.GetType() {
	case raftpb.MsgApp, raftpb.MsgSnap, raftpb.MsgHeartbeat:
		// A claim may be known from a row before raft hears of it. Until then raft would still take
		// entries of the old leader, and its log would get longer than the nominee's. That
		// remains possible after the vote request has passed, since other messages can overtake it.
		//
		// Messages of an older leader are held, too, while raft has appends to answer: etcd sends
		// only the last answer of a Ready, and the one to the older leader would replace the one
		// that settles the position.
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
		// The claim shows that somebody is beyond the term of this pre-vote. Its rejection should
		// reach raft before this grant does: otherwise raft starts a campaign that is already lost.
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

// AcceptsHeartbeat reports whether a heartbeat would reach raft now, and nobody here suspects its leader. Unlike Receive it is no sign of life.
func (a *Arbiter) AcceptsHeartbeat(heartbeat *raftpb.Message) bool {
	return !a.suspects && a.reasonToHold(heartbeat) == holdNone
}

// inElection reports whether one campaign is preferred to others: from the seal, or the
// endorsement, until somebody leads or the campaign has run out of time.
func (a *Arbiter) inElection() bool {
	return a.fenced || a.endorsing || a.pledgedTo != 0 && a.now < a.pledgedUntil || a.claim.kind == claimCampaign && !a.suspects && a.now < a.claimSince+campaignTimeouts*a.cfg.AttemptTimeout
}

// isOutranked reports whether there is a better pre-candidate than the one of m. A member grants
// any number of pre-votes, so two pre-candidates may both get a majority. Therefore pre-votes pass
// only one at a time, each better than the one before.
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

// notePreVote records a pre-vote that was received or that this member's raft sent. It is
// remembered for longer than any earlier one is held.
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

// isTooSoon reports whether a member asks again too soon after the given time. raft itself waits
// for its election timeout. A member that asks without end would keep the others from being heard.
func (a *Arbiter) isTooSoon(at time.Duration) bool { return at != 0 && a.now < at+a.cfg.Backoff/2 }

// isPreferred reports whether m belongs to the preferred campaign. Two kinds of messages do not:
//
//   - A nominee's pre-vote. The nominee needs none, and with grants from before the election it
//     could become a candidate without a majority of endorsements.
//   - Requests of a candidate whose campaign is over. The claim keeps its term until there is a
//     newer one.
func (a *Arbiter) isPreferred(m *raftpb.Message) bool {
	id := fabric.MemberID(m.GetFrom())
	if a.endorsing {
		return id == a.endorsement.nominee && m.GetType() == raftpb.MsgVote
	}
	ask := claim{m.GetTerm(), id, claimCampaign}
	return a.pledgedTo == id && a.now < a.pledgedUntil || a.claim == ask && m.GetType() == raftpb.MsgVote
}

// transferee is the member to which the leader transfers leadership, 0 if there is none.
func (a *Arbiter) transferee() fabric.MemberID {
	if a.claim.member == a.cfg.Self {
		return a.transfer
	}
	if p := a.peer(a.claim.member); p != nil && p.seen && p.row.claim == a.claim {
		return p.row.transfer
	}
	return 0
}

// leaderHealthy reports whether a majority of voters hears the leader and sees it make progress. Each
// voter says so itself.
func (a *Arbiter) leaderHealthy() bool {
	return a.majority(func(id fabric.MemberID) bool {
		if id == a.cfg.Self {
			return !a.suspects && a.hearsMajority()
		}
		p := a.peer(id)
		return !p.suspected() && p.seen && p.row.claim == a.claim && !p.row.is(flagSuspects)
	})
}

// reviewHeld looks again at everything that is held. It reports whether raft got something.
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

// staysHeldBack reports whether a held campaign stays held although a new one like it would pass:
//
//   - A pre-vote that was held before this member's last endorsement, which replaces it.
//   - A pre-vote that was held because a leader worked, when that leader is lost. When it would be
//     released depends on who suspects first, and the election that follows does not need it.
//   - A campaign that was held beside the one that won. Its term may be above that of the new
//     leader, which a majority does not follow yet.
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

// isStale reports whether a campaign that was held for the longest possible time is better dropped:
//
//   - An old pre-vote. Some members would grant it together with later ones, which makes a second
//     candidate.
//   - A campaign against a working leader, as it has no cause. With pre-votes or a quorum check
//     raft itself frees a member that needs a campaign to be heard.
//   - A vote request of a candidate that is gone. The next candidate would miss that vote.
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
