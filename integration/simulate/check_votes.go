package simulate

import (
	"maps"

	"go.etcd.io/raft/v3/raftpb"
)

// voteCheck checks that a member votes for at most one candidate per term, and never restarts in a
// term lower than one in which it has sent a message.
type voteCheck struct {
	cast   map[ballot]uint64
	spoken map[*member]uint64 // highest term in which each member sent a message
}

type ballot struct{ voter, term uint64 }

func (v *voteCheck) sent(n *node, m *raftpb.Message) {
	candidate := m.GetTo()
	switch m.GetType() {
	case raftpb.MsgPreVote, raftpb.MsgPreVoteResp:
		return // These messages may carry a term that no member ever enters.
	case raftpb.MsgVote:
		candidate = m.GetFrom()
		n.c.report.VotesAsked++
	case raftpb.MsgVoteResp:
		if m.GetReject() {
			return
		}
	default:
		v.spoken[n.m] = max(v.spoken[n.m], m.GetTerm())
		return
	}

	at := ballot{voter: uint64(n.m.id), term: m.GetTerm()}
	if was, ok := v.cast[at]; ok && was != candidate {
		n.c.fail(checkVotes, "%s votes for %x and for %x in term %d", n.m.id, was, candidate, at.term)
	}

	v.cast[at] = candidate
	v.spoken[n.m] = max(v.spoken[n.m], at.term)
}

// rolledBack forgets the votes and terms that m has lost with its disk.
func (v *voteCheck) rolledBack(m *member) {
	kept := m.disk.hard
	v.spoken[m] = kept.GetTerm()
	maps.DeleteFunc(v.cast, func(at ballot, _ uint64) bool {
		lost := at.term > kept.GetTerm() || (at.term == kept.GetTerm() && kept.GetVote() == 0)
		return at.voter == uint64(m.id) && lost
	})
}

func (v *voteCheck) started(n *node) {
	if said := v.spoken[n.m]; n.term < said {
		n.c.fail(checkVotes, "%s restarts in term %d after sending messages in term %d", n.m.id, n.term, said)
	}
}
