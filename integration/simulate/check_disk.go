package simulate

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	shipped "github.com/raftdv/dv/internal/engine"
	"github.com/raftdv/dv/internal/wire"
)

const (
	checkD1 = "D1"
	checkD2 = "D2"
	checkD4 = "D4"
	checkD7 = "D7"
)

// diskCheck holds what is promised of members whose disks went back.
type diskCheck struct{ c *cluster }

// startsAgain: a member with less than it had has started. All that it reaches name it soon.
func (k *diskCheck) startsAgain(m *member) {
	b, n := m.back, m.node
	if b == nil {
		return
	}
	clear(m.named)
	start := m.disk.spot()
	k.c.net.After(spared-time.Millisecond, func() {
		if m.node != n || m.dead {
			return
		}
		// A process before this one got an entry of a later leader, which mends it, and ended before its question had reached anybody.
		if len(m.named) == 0 && start.LastTerm > b.had.Term {
			k.c.trace("%s had %v, and was mended to %v before anybody knew", m.id, b.had, start)
			m.back = nil
			return
		}
		for _, o := range k.c.members {
			if !o.dead && o.paused == 0 && o.up <= k.c.net.Now()-spared/2 && !m.named[o] {
				k.c.fail(checkD1, "%s came back with less than %v, and %s does not say so", m.id, b.had, o.id)
			}
		}
	})
}

// happened: a member says something of disks.
func (k *diskCheck) happened(n *node, e *shipped.RollbackEvent) {
	m := k.c.member(e.Member)
	b := m.back
	k.c.trace("%s says of disks: %+v", n.m.id, *e)
	switch {
	case e.Kind == shipped.RollbackDetected && m.lost == nil:
		k.c.fail(checkD1, "%s says that %s had %v and came back with %v, which it did not", n.m.id, e.Member, e.Previous, e.Current)
	case e.Kind == shipped.RollbackDetected:
		m.named[n.m] = true
	case b == nil:
	case e.Kind == shipped.RollbackRecovered && m == n.m:
		took := k.c.net.Now() - b.at
		k.c.report.Mended++
		k.c.report.MendTime += took
		k.c.report.MostMendTime = max(k.c.report.MostMendTime, took)
		m.back = nil
	case e.Kind == shipped.RollbackHandover:
		k.handover(n, e)
	}
}

// handover: a leader hands over once in a while, and never to who forgot, or does not know yet.
func (k *diskCheck) handover(n *node, e *shipped.RollbackEvent) {
	k.c.report.Handovers++
	b, now, next := k.c.member(e.Member).back, k.c.net.Now(), k.c.member(e.Other)
	if next.back != nil {
		k.c.fail(checkD7, "%s hands over to %s, whose disk went back", n.m.id, next.id)
	}
	if s, ok := next.node.eng.RollbackState(next.id); ok && s.Querying && next.node.m.up < now-spared {
		k.c.fail(checkD7, "%s hands over to %s, which asks what it forgot", n.m.id, next.id)
	}
	if b.handed != 0 && now-b.handed < spared {
		k.c.fail(checkD7, "for the sake of %s a leader hands over twice within %v", e.Member, now-b.handed)
	}
	b.handed = now
}

// sent: a member's word goes out. In terms in which it has forgotten what it said it says nothing, and in later ones it votes only
// when it has heard all others.
func (k *diskCheck) sent(n *node, m *raftpb.Message) {
	b := n.m.back
	if b == nil {
		return
	}
	votes := m.GetType() == raftpb.MsgVote || m.GetType() == raftpb.MsgVoteResp && !m.GetReject()
	for _, id := range n.conf.GetVoters() {
		if _, heard := n.heardOf[fabric.MemberID(id)]; votes && !heard && id != uint64(n.m.id) {
			k.c.fail(checkD2, "%s had %v, forgot, and votes in term %d without having heard %x", n.m.id, b.had, m.GetTerm(), id)
		}
	}
	if m.GetTerm() > b.had.Term {
		return
	}
	switch m.GetType() {
	case raftpb.MsgAppResp, raftpb.MsgHeartbeatResp, raftpb.MsgVote, raftpb.MsgVoteResp:
		k.c.fail(checkD2, "%s had %v, forgot, and sends %v in term %d", n.m.id, b.had, m.GetType(), m.GetTerm())
	}
}

// stepped: raft is given a message. A heartbeat says that no more is committed than its leader's log and this one share.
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
		k.c.fail(checkD4, "%s is told by %s that %d is committed, and has %d entries", n.m.id, l.id, m.GetCommit(), last)
	}
	here, err := n.log.Term(m.GetCommit())
	there, err2 := l.node.log.Term(m.GetCommit())
	if err == nil && err2 == nil && here != there {
		k.c.fail(checkD4, "%s is told by %s that %d is committed, and has term %d there, not %d", n.m.id, l.id, m.GetCommit(), here, there)
	}
}
