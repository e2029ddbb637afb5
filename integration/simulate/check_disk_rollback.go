package simulate

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/wire"
)

const (
	checkH1 = "H1"
	checkH2 = "H2"
	checkH4 = "H4"
	checkH7 = "H7"
)

// diskCheck checks the invariants for members whose disks were rolled back.
type diskCheck struct{ c *cluster }

// restarted is called when m has restarted. If its disk was rolled back, every running member must
// report the rollback soon (H1).
func (k *diskCheck) restarted(m *member) {
	b, n := m.rollback, m.node
	if b == nil {
		return
	}
	clear(m.reportedBy)
	start := m.disk.position()
	k.c.net.After(recoveryGrace-time.Millisecond, func() {
		if m.node != n || m.dead {
			return
		}
		// Before this restart, the member already recovered by receiving an entry from a later
		// leader. That process exited before it asked any peer whether its disk was rolled back, so
		// there is nothing left to report.
		if len(m.reportedBy) == 0 && start.LastTerm > b.previous.Term {
			k.c.trace("%s lost its log position %v and recovered to %v before any peer detected the disk rollback", m.id, b.previous, start)
			m.rollback = nil
			return
		}
		for _, o := range k.c.members {
			if !o.dead && o.paused == 0 && o.up <= k.c.net.Now()-recoveryGrace/2 && !m.reportedBy[o] {
				k.c.fail(checkH1, "%s was rolled back from %v, but %s did not report it", m.id, b.previous, o.id)
			}
		}
	})
}

// event checks a disk rollback event that n reported.
func (k *diskCheck) event(n *node, e *engine.RollbackEvent) {
	m := k.c.member(e.Member)
	b := m.rollback
	k.c.trace("%s reports a disk rollback event: %+v", n.m.id, *e)
	switch {
	case e.Kind == engine.RollbackDetected && m.lost == nil:
		k.c.fail(checkH1, "%s falsely reports that %s was rolled back from %v to %v", n.m.id, e.Member, e.Previous, e.Current)
	case e.Kind == engine.RollbackDetected:
		m.reportedBy[n.m] = true
	case b == nil:
	case e.Kind == engine.RollbackRecovered && m == n.m:
		took := k.c.net.Now() - b.at
		k.c.report.Recovered++
		k.c.report.RecoveryTime += took
		k.c.report.MaxRecoveryTime = max(k.c.report.MaxRecoveryTime, took)
		m.rollback = nil
	case e.Kind == engine.RollbackHandover:
		k.leaderTransfer(n, e)
	}
}

// leaderTransfer checks a leadership transfer that serves to recover a rolled-back member. Such
// transfers must be rate-limited, and must never target a member that was rolled back or is still
// querying its peers (invariant H7).
func (k *diskCheck) leaderTransfer(n *node, e *engine.RollbackEvent) {
	k.c.report.LeaderTransfers++
	b, now, next := k.c.member(e.Member).rollback, k.c.net.Now(), k.c.member(e.Other)
	if next.rollback != nil {
		k.c.fail(checkH7, "%s transfers leadership to %s, whose disk was rolled back", n.m.id, next.id)
	}
	if s, ok := next.node.features.Rollback.State(next.id); ok && s.Querying && next.node.m.up < now-recoveryGrace {
		k.c.fail(checkH7, "%s transfers leadership to %s, which is still asking its peers whether its disk was rolled back", n.m.id, next.id)
	}
	if b.transferredAt != 0 && now-b.transferredAt < recoveryGrace {
		k.c.fail(checkH7, "leadership was transferred twice to recover %s, within %v", e.Member, now-b.transferredAt)
	}
	b.transferredAt = now
}

// sent checks an outgoing message of a member whose disk was rolled back. The member must not vote
// or acknowledge in a term that it has forgotten, and may vote in later terms only after it has
// received the state of all other voters (invariant H2).
func (k *diskCheck) sent(n *node, m *raftpb.Message) {
	b := n.m.rollback
	if b == nil {
		return
	}
	votes := m.GetType() == raftpb.MsgVote || m.GetType() == raftpb.MsgVoteResp && !m.GetReject()
	for _, id := range n.conf.GetVoters() {
		if _, heard := n.heardOf[fabric.MemberID(id)]; votes && !heard && id != uint64(n.m.id) {
			k.c.fail(checkH2, "%s lost its log position %v in a disk rollback, and votes in term %d before receiving the state of member %x", n.m.id, b.previous, m.GetTerm(), id)
		}
	}
	if m.GetTerm() > b.previous.Term {
		return
	}
	switch m.GetType() {
	case raftpb.MsgAppResp, raftpb.MsgHeartbeatResp, raftpb.MsgVote, raftpb.MsgVoteResp:
		k.c.fail(checkH2, "%s lost its log position %v in a disk rollback, and sends %v in the forgotten term %d", n.m.id, b.previous, m.GetType(), m.GetTerm())
	}
}

// stepped checks a message that is passed to raft. The commit index of a heartbeat must not exceed
// the prefix that the leader's log and the local log have in common (invariant H4).
func (k *diskCheck) stepped(n *node, m *raftpb.Message) {
	from := fabric.MemberID(m.GetFrom())
	if wire.ShowsTerm(m) {
		n.terms[from] = max(n.terms[from], m.GetTerm())
	}
	l := n.c.member(from)
	if m.GetType() != raftpb.MsgHeartbeat || l == nil || l.node == nil || l.node.term != m.GetTerm() || m.GetTerm() < n.term {
		return
	}
	if last, err := n.log.LastIndex(); err == nil && m.GetCommit() > last {
		k.c.fail(checkH4, "%s receives a heartbeat from %s with commit index %d, but its last index is %d", n.m.id, l.id, m.GetCommit(), last)
	}
	here, err := n.log.Term(m.GetCommit())
	there, err2 := l.node.log.Term(m.GetCommit())
	if err == nil && err2 == nil && here != there {
		k.c.fail(checkH4, "%s receives a heartbeat from %s with commit index %d, but its entry there has term %d, not %d", n.m.id, l.id, m.GetCommit(), here, there)
	}
}
