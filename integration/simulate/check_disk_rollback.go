package simulate

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/engine"
)

const (
	checkDetected  = "H1: rollbacks are detected"
	checkBlameless = "H1: no intact member is blamed"
	checkH4        = "H4"
)

// needDurableTerms lists the checks that can be the first to fail after a member has acknowledged
// entries in a term that it had left before its rollback.
var needDurableTerms = []string{checkComplete, checkMachine}

// diskCheck checks the invariants for members whose disks were rolled back.
type diskCheck struct {
	c *cluster
	// contradicted is true once a member has sent an ack that its lost state would have prevented.
	contradicted bool
}

// rolledBack is called when m is about to start from a rolled-back disk. Every running member must report
// that soon. If m exits, only its leader must, provided that it knew the lost state (invariant H1).
func (k *diskCheck) rolledBack(m *member) {
	b := m.rollback
	k.c.net.After(detectionTime-time.Millisecond, func() {
		for _, o := range k.c.members {
			mustReport := o.running() && o.up <= k.c.net.Now()-detectionTime/2
			if b.stoppedBy != nil {
				mustReport = o == b.stoppedBy && slices.Contains(b.witnesses, o.node)
			}

			if mustReport && !b.reportedBy[o] {
				k.c.fail(checkDetected, "%s was rolled back, but %s did not report it", m.id, o.id)
			}
		}
	})
}

// event checks a disk rollback event that n reported.
func (k *diskCheck) event(n *node, e *engine.RollbackEvent) {
	k.c.trace("%s reports a disk rollback event: %+v", n.m.id, *e)
	m := k.c.member(e.Member)

	// A peer that was away may still report a member that has caught up, but nothing may stop that member.
	b := m.rollback
	if b == nil || (b.caughtUp && e.Kind == engine.RollbackFatal) {
		k.c.fail(checkBlameless, "%s falsely reports that %s was rolled back from %v to %v",
			n.m.id, m.id, e.Previous, e.Current)
		return
	}

	switch {
	case e.Kind == engine.RollbackDetected:
		b.reportedBy[n.m] = true
	case e.Kind == engine.RollbackFatal:
		b.stoppedBy = k.c.member(e.Other)
		n.sim.After(0, n.exitRolledBack)
	case e.Kind == engine.RollbackRecovered && m == n.m && !b.caughtUp:
		b.caughtUp = true
		k.c.report.Recovered++
	}
}

// sent notes whether a member contradicts a state that it has lost.
func (k *diskCheck) sent(n *node, m *raftpb.Message) {
	for i := range n.m.lost {
		if k.contradicts(m, &n.m.lost[i]) {
			k.c.trace("%s sends a %v that its lost state would have prevented", n.m.id, m.GetType())
			k.contradicted = true
		}
	}
}

// contradicts reports whether m is an ack for a deposed leader, which raft would not send with the disk lost.
func (k *diskCheck) contradicts(m *raftpb.Message, lost *disk) bool {
	return m.GetType() == raftpb.MsgAppResp && !m.GetReject() && m.GetTerm() < lost.position().Term
}

// excuse reports whether a lost disk explains the failure of check. Raft guarantees nothing from then on,
// so the run ends.
func (k *diskCheck) excuse(check string) bool {
	r := &k.c.report
	if r.UnsafeRollbacks == 0 && k.contradicted && slices.Contains(needDurableTerms, check) {
		k.c.trace("the run ends, because a rollback has broken %q", check)
		r.UnsafeRollbacks++
	}
	return r.UnsafeRollbacks > 0
}

// stepped checks a message that is passed to raft. The commit index of a heartbeat must not exceed
// the prefix that the leader's log and the local log have in common (invariant H4).
func (k *diskCheck) stepped(n *node, m *raftpb.Message) {
	if m.GetType() != raftpb.MsgHeartbeat || m.GetTerm() < n.term {
		return
	}

	// The sender's log is the reference only while the sender is in the heartbeat's term.
	l := n.c.member(fabric.MemberID(m.GetFrom()))
	if l == nil || l.node == nil || l.node.term != m.GetTerm() {
		return
	}

	if last, err := n.log.LastIndex(); err == nil && m.GetCommit() > last {
		k.c.fail(checkH4, "%s receives a heartbeat from %s with commit index %d, but its last index is %d",
			n.m.id, l.id, m.GetCommit(), last)
	}

	here, errHere := n.log.Term(m.GetCommit())
	there, errThere := l.node.log.Term(m.GetCommit())
	if errHere == nil && errThere == nil && here != there {
		k.c.fail(checkH4,
			"%s receives a heartbeat from %s with commit index %d, but its entry there has term %d, not %d",
			n.m.id, l.id, m.GetCommit(), here, there)
	}
}
