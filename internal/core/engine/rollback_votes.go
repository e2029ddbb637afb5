package engine

import (
	"cmp"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/wire"
)

// Raft elects a leader that has all committed entries because each voter compares the candidate's log with
// its own. A rolled-back member compares it with too short a log, and any one of the other voters may be
// the only one that still has what it has lost. Until it has recovered, the member therefore compares the
// candidate's log with those of all voters (invariant H11). What its peers remember of it is no substitute,
// because they may have been down when it acknowledged its last entries.
//
// Raft counts its vote for itself without a message, so the member restrains its own campaigns by dropping
// the votes that it receives.

const (
	// maxHeldVotes limits the messages that wait for an answer. It allows a request and a vote from each
	// of 32 members.
	maxHeldVotes = 64
	// withheldEvery is the minimum interval between two RollbackWithheld events, in election timeouts.
	withheldEvery = 30
	// campaignsWithin is the time within which a running voter without a leader campaigns, and so shows its log, in
	// election timeouts. Raft's timer fires within two.
	campaignsWithin = 3
)

// A voterLog is the least that a voter has shown to have since this process started.
//
// Every position that the voter has had in that time includes the entries that it had committed together
// with this member's earlier processes. Keeping the lowest ensures that the voter can still match it after
// its log was truncated or rolled back, so the best log of a complete cluster always qualifies.
type voterLog struct {
	shown  bool
	lowest wire.LogPosition
}

func (v *voterLog) show(at wire.LogPosition) {
	if !v.shown {
		v.shown = true
		v.lowest = at
		return
	}

	v.lowest.Term = min(v.lowest.Term, at.Term)
	if at.Before(v.lowest) {
		v.lowest.LastTerm = at.LastTerm
		v.lowest.LastIndex = at.LastIndex
	}
}

// A candidacy is a member's attempt to become the leader.
type candidacy struct {
	member fabric.MemberID
	log    wire.LogPosition // only the last entry counts
	// term is the term of a vote, and 0 for the steps that precede one. Those must reach raft in any term, because
	// a candidate learns of a higher term from the rejection of its pre-vote.
	term uint64
}

// candidacyOf returns the candidacy that raft would support by processing m, if there is one.
func (r *Rollback) candidacyOf(m *raftpb.Message) (c candidacy, ok bool) {
	if canElect(m) {
		c.term = m.GetTerm()
	}

	switch m.GetType() {
	case raftpb.MsgPreVote, raftpb.MsgVote:
		c.member = sender(m)
		c.log = wire.LogPosition{LastTerm: m.GetLogTerm(), LastIndex: m.GetIndex()}
		return c, true
	case raftpb.MsgPreVoteResp, raftpb.MsgVoteResp, raftpb.MsgTimeoutNow:
		c.member = r.cfg.Self
		c.log = r.position
		return c, m.GetType() == raftpb.MsgTimeoutNow || !m.GetReject()
	}
	return candidacy{}, false
}

// canElect reports whether m requests or grants a vote. Pre-votes elect nobody, and do not count.
func canElect(m *raftpb.Message) bool {
	return m.GetType() == raftpb.MsgVote || (m.GetType() == raftpb.MsgVoteResp && !m.GetReject())
}

// A heldVote is a message that waits for answers, which may reveal a rollback.
type heldVote struct {
	m     *raftpb.Message
	until time.Duration // when it is released at the latest
}

// judgeVote decides whether a received message may continue on its way to raft. A message that it holds
// comes back from takeReleased.
func (r *Rollback) judgeVote(m *raftpb.Message) election.Verdict {
	if !r.enabled || !isElectionMessage(m) {
		return election.Pass
	}

	if p := r.peers.get(sender(m)); p != nil && !r.hasAnswered(p.id) {
		r.awaitAnswer(p)
		r.noteCampaign(p, m)
	}

	switch {
	case canElect(m) && r.now < r.waitEnd():
		return r.hold(m)
	case r.withholds(m):
		return election.Discard
	}
	return election.Pass
}

// awaitAnswer makes votes wait for the answer of a peer that has given its first sign of life, because it may
// have been down during the query. The wait is shorter than a candidate's timeout. It is not repeated, because a
// peer that only the fallback reaches never answers.
func (r *Rollback) awaitAnswer(p *peer) {
	a := r.query.answers.of(p.id)
	a.awaitedUntil = cmp.Or(a.awaitedUntil, r.now+r.cfg.RaftTimeout/2)
}

// noteCampaign records the log of a peer that has not answered the query, if m is its request for a vote or pre-vote.
func (r *Rollback) noteCampaign(p *peer, m *raftpb.Message) {
	c, ok := r.candidacyOf(m)
	if !ok || c.member != p.id {
		return
	}

	c.log.Term = m.GetTerm()
	if m.GetType() == raftpb.MsgPreVote {
		c.log.Term-- // The sender has not entered that term.
	}
	r.query.answers.of(p.id).log = voterLog{shown: true, lowest: c.log}
}

// waitEnd returns the time until which votes wait, unless the missing answers arrive earlier.
func (r *Rollback) waitEnd() (end time.Duration) {
	if r.query.open {
		end = r.queryDeadline()
	}

	for _, p := range r.peers.all {
		if a := r.query.answers.of(p.id); r.owesAnswer(p) && !a.absent {
			end = max(end, a.awaitedUntil)
		}
	}
	return end
}

// hold keeps m, in place of an earlier message of its type and sender.
func (r *Rollback) hold(m *raftpb.Message) election.Verdict {
	held := heldVote{m: m, until: r.now + r.cfg.RaftTimeout}
	i := slices.IndexFunc(r.held, func(h heldVote) bool {
		return h.m.GetType() == m.GetType() && h.m.GetFrom() == m.GetFrom()
	})

	switch {
	case i < 0 && len(r.held) < maxHeldVotes:
		r.held = append(r.held, held)
	case i >= 0 && r.held[i].m.GetTerm() <= m.GetTerm():
		r.out.discard(r.held[i].m)
		r.held[i] = held
	default:
		return election.Discard
	}
	return election.Hold
}

// takeReleased ends the waits that are over, and returns the messages that may continue on their way to raft.
func (r *Rollback) takeReleased() (released []*raftpb.Message) {
	r.held = slices.DeleteFunc(r.held, func(h heldVote) bool {
		switch {
		case r.now < min(h.until, r.waitEnd()):
			return false
		case r.withholds(h.m):
			r.out.discard(h.m)
		default:
			released = append(released, h.m)
		}
		return true
	})
	return released
}

// withholds reports whether m must be kept from raft, because it could help to elect a leader that lacks
// entries which this member has acknowledged and lost.
func (r *Rollback) withholds(m *raftpb.Message) bool {
	if !r.loss.pending {
		return false
	}
	c, ok := r.candidacyOf(m)
	if !ok || r.maySupport(c) {
		return false
	}

	if r.now >= r.loss.reportWithheldAt {
		r.reportWithheld(c.member)
	}
	return true
}

// reportWithheld emits RollbackWithheld, unless this member could win the election itself.
func (r *Rollback) reportWithheld(candidate fabric.MemberID) {
	if awaited := r.WaitsFor(); len(awaited) > 0 {
		r.loss.reportWithheldAt = r.now + withheldEvery*r.cfg.RaftTimeout
		r.emit(RollbackEvent{Kind: RollbackWithheld, Member: r.cfg.Self, Other: candidate, WaitsFor: awaited})
	}
}

// maySupport reports whether this member may support c although it has not recovered.
func (r *Rollback) maySupport(c candidacy) bool {
	objects := func(id fabric.MemberID) bool {
		log := r.logOf(id)
		if !log.shown {
			return !r.isExempt(id)
		}

		// In a term that the voter has reached, it may have had a vote that this member has forgotten.
		mayHaveVoted := c.term != 0 && c.term <= log.lowest.Term
		return mayHaveVoted || c.log.Before(log.lowest)
	}
	return !slices.ContainsFunc(without(r.newestVoters(), c.member), objects)
}

// WaitsFor returns the voters on which the vote of this member depends, because it was rolled back and has not
// recovered. They are those that have not shown their logs or, if all have, those with the best log, provided
// that it is better than this member's.
func (r *Rollback) WaitsFor() []fabric.MemberID {
	if !r.isBehind() {
		return nil
	}

	var silent, ahead []fabric.MemberID
	best := r.position
	for _, id := range r.newestVoters() {
		switch log := r.logOf(id); {
		case !log.shown:
			if !r.isExempt(id) {
				silent = append(silent, id)
			}
		case best.Before(log.lowest):
			best = log.lowest
			ahead = append(ahead[:0], id)
		case len(ahead) > 0 && !log.lowest.Before(best):
			ahead = append(ahead, id)
		}
	}

	if len(silent) > 0 {
		return silent
	}
	return ahead
}

// newestVoters returns the other voters of the newest configuration that this member or a peer has applied, in
// a new slice. An old disk may list voters that have been removed, and lack those that have replaced them.
func (r *Rollback) newestVoters() []fabric.MemberID {
	newest := wire.Configuration{Applied: r.applied.Applied, Voters: r.otherVoters()}
	if newest.Voters == nil {
		newest.Voters = r.peerIDs()
	}

	for _, p := range r.peers.all {
		if c := r.query.answers.of(p.id).configuration; c.Applied > newest.Applied {
			newest = c
		}
	}

	voters := slices.Compact(slices.Sorted(slices.Values(newest.Voters)))
	return without(voters, r.cfg.Self)
}

// logOf returns what a member, which need not be a peer, has shown of its log.
func (r *Rollback) logOf(id fabric.MemberID) voterLog {
	if r.peers.get(id) == nil {
		return voterLog{}
	}
	return r.query.answers.of(id).log
}

// isExempt reports whether a voter that has not shown its log is no longer waited for.
func (r *Rollback) isExempt(id fabric.MemberID) bool {
	return r.cannotAnswer(id) && r.now >= r.query.answers.of(id).campaignsBy
}

// cannotAnswer reports whether a member is known to run, but to be unable to answer the query.
func (r *Rollback) cannotAnswer(id fabric.MemberID) bool {
	p := r.peers.get(id)
	return p != nil && (lacksDetection(p) || r.query.answers.of(id).refuses)
}
