package engine

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
)

// refusesAck reports whether m acknowledges an index beyond the log of this member, which a leader
// reports as a fork. Raft would take such a follower for one that needs a snapshot, and may panic.
//
// The sender need not lie. A follower answers an append below its commit index with that index, and an
// earlier leader may have made it commit entries that no majority had.
func (e *Engine) refusesAck(from fabric.MemberID, m *raftpb.Message) bool {
	// The end of the stored log is known only if rollbacks are detected.
	if m.GetType() != raftpb.MsgAppResp || m.GetReject() || !e.Rollback.enabled {
		return false
	}

	// A leader sends entries before it has stored them, and a snapshot may hold entries that it never sent.
	sent := e.leaders.sentAsLeader(m.GetTerm())
	last := max(sent, e.Rollback.position.LastIndex)
	if m.GetIndex() <= last {
		return false
	}

	// Raft may have won a term in which it has not sent anything yet. An honest ack that comes before the first
	// append is meant for an earlier process, so it is not reported.
	if sent == 0 {
		return m.GetTerm() >= e.leaders.raftTerm
	}

	e.report(audit.Finding{Involved: audit.Involve(from, e.cfg.Self), Verdict: audit.Fork},
		"%s acknowledges index %d in term %d, but the log of its leader %s ends at index %d. "+
			"One of them or an earlier leader is faulty",
		from, m.GetIndex(), m.GetTerm(), e.cfg.Self, last)
	return true
}
