package engine

import (
	"cmp"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

func sender(m *raftpb.Message) fabric.MemberID { return fabric.MemberID(m.GetFrom()) }

func addressee(m *raftpb.Message) fabric.MemberID { return fabric.MemberID(m.GetTo()) }

// isFromLeader reports whether m is of a type that only the leader of its term sends.
func isFromLeader(m *raftpb.Message) bool {
	t := m.GetType()
	return t == raftpb.MsgApp || t == raftpb.MsgHeartbeat || t == raftpb.MsgSnap
}

// isAck reports whether m accepts an append.
func isAck(m *raftpb.Message) bool {
	return m.GetType() == raftpb.MsgAppResp && !m.GetReject()
}

// isElectionMessage reports whether m is part of an election.
func isElectionMessage(m *raftpb.Message) bool {
	switch m.GetType() {
	case raftpb.MsgPreVote, raftpb.MsgPreVoteResp, raftpb.MsgVote, raftpb.MsgVoteResp, raftpb.MsgTimeoutNow:
		return true
	}
	return false
}

func isConfChange(entry *raftpb.Entry) bool { return entry.GetType() != raftpb.EntryNormal }

// withEntries returns a copy of the MsgApp m with other entries, which follow the given index and term.
func withEntries(m *raftpb.Message, index, logTerm *uint64, entries []*raftpb.Entry) *raftpb.Message {
	return &raftpb.Message{
		Type:    m.Type,
		To:      m.To,
		From:    m.From,
		Term:    m.Term,
		Commit:  m.Commit,
		Index:   index,
		LogTerm: logTerm,
		Entries: entries,
	}
}

// A leaderIndex is an index in the log of the leader of a term.
type leaderIndex struct {
	leader fabric.MemberID
	term   uint64
	index  uint64
}

// ackedIndex returns the index that the MsgAppResp m refers to.
func ackedIndex(m *raftpb.Message) leaderIndex {
	return leaderIndex{leader: addressee(m), term: m.GetTerm(), index: m.GetIndex()}
}

// commitIndex returns the commit index that a leader announces in m.
func commitIndex(m *raftpb.Message) leaderIndex {
	return leaderIndex{leader: sender(m), term: m.GetTerm(), index: m.GetCommit()}
}

func (a leaderIndex) after(b leaderIndex) bool {
	if a.term != b.term {
		return a.term > b.term
	}
	return a.index > b.index
}

// majorityValue returns the greatest value that a majority of values reaches. It sorts values, which
// must not be empty.
func majorityValue[T cmp.Ordered](values []T) T {
	slices.Sort(values)
	return values[(len(values)-1)/2]
}
