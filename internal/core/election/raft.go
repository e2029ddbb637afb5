package election

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// Roles of the local raft node, as inferred from the messages it sends.
const (
	roleFollower = iota
	roleCampaigner
	roleLeader
)

// localRaft is the arbiter's model of the local raft node. It is inferred from the messages that
// the node sends and receives.
type localRaft struct {
	*env

	role         int
	term         uint64
	position     position
	responses    readyResponses
	preVoteTerm  uint64 // term of raft's last pre-vote
	lastCampaign claim  // last candidate and term for which raft received or sent a vote request
	vote         claim  // last campaign to which raft gave its vote
	commit       uint64 // highest commit index that raft has sent as the leader
	resignedTerm uint64 // last term in which raft stopped leading although it knew no higher term

	progress uint64 // counts the iterations of the Ready loop
	health   Health
	// writeAt is when raft last answered an append, or last received entries while it had no others
	// waiting to be written.
	writeAt time.Duration
}

// enterTerm records that raft has adopted a higher term, in which it begins as a follower.
func (r *localRaft) enterTerm(term uint64) {
	r.term = term
	r.role = roleFollower
}

// receivedFromLeader records an append, snapshot or heartbeat of raft's current term.
func (r *localRaft) receivedFromLeader(m *raftpb.Message) {
	r.role = roleFollower
	if m.GetType() == raftpb.MsgHeartbeat {
		return
	}

	// Entries that queue up behind a write must not hide how long that write takes.
	if !r.writing() {
		r.writeAt = r.now
	}
	r.position.deliver(m)
}

// sentAsLeader records an outgoing append, snapshot or heartbeat.
func (r *localRaft) sentAsLeader(m *raftpb.Message) {
	// The Ready in which raft steps down may also hold its last messages as the leader.
	if m.GetTerm() != r.resignedTerm {
		r.role = roleLeader
	}
	r.commit = max(r.commit, m.GetCommit())
	if m.GetType() == raftpb.MsgApp {
		r.position.appended(m)
	}
}

// campaigned records an outgoing request for a vote or pre-vote.
func (r *localRaft) campaigned(m *raftpb.Message) {
	r.role = roleCampaigner
	if m.GetType() == raftpb.MsgPreVote {
		r.preVoteTerm = m.GetTerm()
	}
	r.position.campaigned(m)
}

// answeredVote records an outgoing MsgVoteResp.
func (r *localRaft) answeredVote(m *raftpb.Message) {
	if m.GetReject() {
		return
	}

	r.vote = campaignClaim(m.GetTerm(), fabric.MemberID(m.GetTo()))
	if r.role == roleCampaigner {
		r.respondedIn(m.GetTerm())
	}
}

// respondedIn records that raft has responded as a follower of the given term. A Ready lists the responses that
// wait for the disk last, so they can follow the vote requests of a later term.
func (r *localRaft) respondedIn(term uint64) {
	if term == r.term {
		r.role = roleFollower
	}
}

// answeredAppend records an outgoing MsgAppResp. leaderHas is the last entry that the leader
// reports having sent.
func (r *localRaft) answeredAppend(m *raftpb.Message, leaderHas entry) {
	if m.GetIndex() == 0 && !m.GetReject() {
		// Raft sends a MsgAppResp without an index to a leader of an older term, whatever its
		// own role is. The message therefore does not show that raft is a follower.
		return
	}

	r.respondedIn(m.GetTerm())
	r.writeAt = r.now
	r.position.answer(m, leaderHas)
}

// isPreCandidate reports whether raft is waiting for the result of a pre-vote.
func (r *localRaft) isPreCandidate() bool {
	return r.role == roleCampaigner && r.preVoteTerm == r.term+1
}

// isTooFar reports whether raft's term is known, and term is implausibly far above it.
func (r *localRaft) isTooFar(term uint64) bool {
	return r.term != 0 && term > r.term+MaxTermLift
}

// writing reports whether raft was given entries that it has not acknowledged yet. A raft that
// campaigns is running its timer, so it is not waiting for its disk.
func (r *localRaft) writing() bool {
	return r.role == roleFollower && r.position.upper.less(r.position.highest())
}

// writeOverdue reports whether raft has been waiting for its disk for longer than an election
// attempt may take, so that it could neither campaign nor vote in time.
func (r *localRaft) writeOverdue() bool {
	return r.writing() && r.now > r.writeAt+r.cfg.attemptTimeout()
}

// forced reports whether m is a campaign that overrides the leader's lease, so that raft always
// adopts its term.
func forced(m *raftpb.Message) bool {
	return string(m.GetContext()) == "CampaignTransfer"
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

// raisesTerm reports whether m is a message, other than a campaign or a leader's message, whose
// term raft adopts. Raft adopts the term of all such messages except granted pre-votes.
func raisesTerm(m *raftpb.Message) bool {
	switch m.GetType() {
	case raftpb.MsgVote, raftpb.MsgPreVote, raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgSnap, raftpb.MsgTimeoutNow:
		return false
	case raftpb.MsgPreVoteResp:
		return m.GetReject()
	}
	return true
}

// isLastResort reports whether this member should lead only if no other member can.
func (r *localRaft) isLastResort() bool {
	return r.health.CannotApply || r.health.ShouldNotLead
}
