package simulate

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

const (
	checkNotTooEarly = "H11: a rolled-back member elects nobody too early"
	checkNotWithheld = "H11: no election is wrongly withheld"
)

// maxLeaderlessTimeouts is for how many election timeouts a complete cluster without faults may lack a leader.
// That leaves raft's timers at least four attempts after the members' queries.
const maxLeaderlessTimeouts = 9

// rollbackVoteCheck checks that rollback detection withholds the votes that it must, and no others (invariant H11).
type rollbackVoteCheck struct {
	c *cluster
	// excusedAt is when the cluster last had a leader, or a reason to lack one.
	excusedAt time.Duration
}

// lastCommittedOn returns the last entry on d that some member has applied, or the zero position if that is unknown.
func (c *cluster) lastCommittedOn(d *disk) (last position) {
	for _, m := range c.members {
		if m.node == nil {
			continue
		}

		index := min(m.node.applied, d.position().LastIndex)
		if term, err := m.node.log.Term(index); err == nil && index > last.index && d.holds(index, term) {
			last = position{index: index, term: term}
		}
	}
	return last
}

// sent checks a vote that n grants.
func (k *rollbackVoteCheck) sent(n *node, m *raftpb.Message) {
	if m.GetType() == raftpb.MsgVoteResp && !m.GetReject() {
		k.supports(n.m, k.c.member(fabric.MemberID(m.GetTo())))
	}
}

// elected checks the vote that n has counted for itself.
func (k *rollbackVoteCheck) elected(n *node) { k.supports(n.m, n.m) }

func (k *rollbackVoteCheck) supports(voter, candidate *member) {
	if b := voter.rollback; b != nil && !candidate.disk.holds(b.committed.index, b.committed.term) {
		k.c.fail(checkNotTooEarly, "%s had the committed entry %d before its rollback, but votes for %s, which lacks it",
			voter.id, b.committed.index, candidate.id)
	}
}

// look checks that only a rolled-back member waits for other voters, and that a complete cluster elects a leader.
func (k *rollbackVoteCheck) look() {
	c := k.c
	if !c.cfg.RollbackDetection || c.cfg.attack != nil {
		return
	}

	for _, m := range c.members {
		if m.running() && m.rollback == nil && len(m.node.features.Rollback.WaitsFor()) > 0 {
			c.fail(checkNotWithheld, "%s withholds its vote although it was never rolled back", m.id)
		}
	}

	// An experiment has faults of its own, and reports the time without a leader as its result.
	if c.cfg.lab != nil {
		return
	}

	isMissing := func(m *member) bool { return !m.removed && !m.running() }
	if c.leader() != nil || c.disturbed() || slices.ContainsFunc(c.members, isMissing) {
		k.excusedAt = c.net.Now()
	}
	if lacked := c.net.Now() - k.excusedAt; lacked > maxLeaderlessTimeouts*c.cfg.electionTimeout() {
		c.fail(checkNotWithheld, "all members have been running for %v without a fault, but none leads", lacked)
	}
}
