package simulate

import "go.etcd.io/raft/v3/raftpb"

// rounds counts elections. A round is a term in which vote requests were delivered.
// An election ends with a leader of a new term.
type rounds struct {
	asked map[uint64]bool // by term
	term  uint64          // highest term that had a leader
	since int             // rounds since that term's election
}

func (r *rounds) init() { r.asked = map[uint64]bool{} }

func (r *rounds) stepped(n *node, m *raftpb.Message) {
	if m.GetType() != raftpb.MsgVote || r.asked[m.GetTerm()] {
		return
	}

	r.asked[m.GetTerm()] = true
	r.since++
	n.c.report.Rounds++
}

func (r *rounds) elected(n *node) {
	if n.term <= r.term {
		return
	}
	rise := n.term - max(r.term, firstTerm)
	r.term = n.term

	rep := &n.c.report
	rep.Elections++
	rep.TermRise += rise
	rep.MaxRounds = max(rep.MaxRounds, r.since)
	r.since = 0

	n.c.led()
	n.c.trace("%s leads term %d", n.m.id, n.term)
}
