package simulate

import "go.etcd.io/raft/v3/raftpb"

// rounds counts elections. A round is a distinct (term, candidate) whose MsgVote
// was delivered; an election ends with a leader of a new term.
type rounds struct {
	asked map[ballot]bool
	term  uint64 // highest term that had a leader
	since int    // rounds since that term's election
}

func (r *rounds) init() { r.asked = map[ballot]bool{} }

func (r *rounds) stepped(n *node, m *raftpb.Message) {
	at := ballot{voter: m.GetFrom(), term: m.GetTerm()}
	if m.GetType() != raftpb.MsgVote || r.asked[at] {
		return
	}

	r.asked[at] = true
	r.since++
	n.c.report.Rounds++
}

func (r *rounds) elected(n *node) {
	if n.term <= r.term {
		return
	}
	r.term = n.term

	rep := &n.c.report
	rep.Elections++
	rep.MaxRounds = max(rep.MaxRounds, r.since)
	r.since = 0

	n.c.led()
	n.c.trace("%s leads term %d", n.m.id, n.term)
}
