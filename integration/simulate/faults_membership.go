package simulate

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// Membership changes are scheduled as faults so that they overlap with other faults.

// membership replaces a random voter, possibly the leader, with a new member. It either adds and
// promotes a learner or uses a joint configuration.
func membership(s *injection) func() {
	l := s.c.leader()
	if l == nil || l.paused > 0 {
		return nil
	}

	joint := len(l.node.conf.GetVotersOutgoing()) > 0
	full := len(s.c.members) > s.c.cfg.Members+maxScheduledFaults
	if joint || full {
		return nil
	}

	voters := l.node.conf.GetVoters()
	old := s.c.member(fabric.MemberID(voters[s.rng.IntN(len(voters))]))
	if old.joining {
		return nil // A removal would conflict with the addition that is in progress.
	}

	r := s.c.newReplacement(old)
	add := change(raftpb.ConfChangeAddNode, r.fresh)
	remove := change(raftpb.ConfChangeRemoveNode, old)
	if s.rng.IntN(2) == 0 {
		r.begin(change(raftpb.ConfChangeAddLearnerNode, r.fresh), add, remove)
	} else {
		r.begin(&raftpb.ConfChangeV2{Changes: slices.Concat(add.Changes, remove.Changes)})
	}
	return func() {}
}

// newReplacement starts the member that is to replace old.
func (c *cluster) newReplacement(old *member) *replacement {
	fresh := c.addMember()
	fresh.joining = true
	fresh.start()
	c.relink()
	c.trace("%s replaces %s", fresh.id, old.id)
	return &replacement{c: c, old: old, fresh: fresh}
}

// begin starts to propose the given changes, one after the other.
func (r *replacement) begin(steps ...*raftpb.ConfChangeV2) {
	r.steps = steps
	r.c.checks.elections.violate(membersChange)
	r.c.ongoing[membersChange]++
	r.next()
}

func change(typ raftpb.ConfChangeType, m *member) *raftpb.ConfChangeV2 {
	return &raftpb.ConfChangeV2{Changes: []*raftpb.ConfChangeSingle{{Type: typ.Enum(), NodeId: new(uint64(m.id))}}}
}

// A replacement models an operator who proposes each configuration change until it takes effect.
type replacement struct {
	c          *cluster
	old, fresh *member
	steps      []*raftpb.ConfChangeV2
	tries      int
}

// membersChange is the reason that is recorded when an election overlaps with a membership change.
// The number of rounds in such an election is not checked.
const membersChange = "membership change"

const (
	proposeEvery = 300 * time.Millisecond
	// maxTries limits the operator's retries.
	maxTries = 100
)

// next proposes the first change that is not yet in effect. When none is left, it retires the old member.
func (r *replacement) next() {
	if l := r.c.leader(); l != nil && l.paused == 0 {
		conf := l.node.conf
		for len(r.steps) > 0 && inEffect(r.steps[0], conf) {
			r.steps = r.steps[1:]
		}

		if len(r.steps) == 0 && len(conf.GetVotersOutgoing()) == 0 {
			r.fresh.joining = false
			r.c.net.After(time.Second, func() {
				r.c.retire(r.old)
				r.c.ongoing[membersChange]--
				r.c.checks.elections.restore(membersChange, aftermath)
			})
			return
		}

		if len(r.steps) > 0 {
			l.node.release()
			_ = l.node.rn.ProposeConfChange(r.steps[0]) // A rejected proposal is retried.
			l.node.settle()
		}
	}

	r.tries++
	if r.tries < maxTries {
		r.c.net.After(proposeEvery, r.next)
	}
}

// inEffect reports whether conf reflects the change cc.
func inEffect(cc *raftpb.ConfChangeV2, conf *raftpb.ConfState) bool {
	for _, s := range cc.Changes {
		voter := isVoter(conf, s.GetNodeId())
		learner := slices.Contains(conf.GetLearners(), s.GetNodeId())

		switch s.GetType() {
		case raftpb.ConfChangeAddNode:
			if !voter {
				return false
			}
		case raftpb.ConfChangeAddLearnerNode:
			if !voter && !learner {
				return false
			}
		case raftpb.ConfChangeRemoveNode:
			if voter || learner {
				return false
			}
		}
	}
	return true
}

// retire permanently stops a member that was removed.
func (c *cluster) retire(m *member) {
	if m.removed {
		return
	}
	if !m.dead {
		m.kill()
	}
	m.removed = true
}

// reconfigured records that a member has applied a configuration.
func (c *cluster) reconfigured(n *node) {
	c.report.Reconfigs++
	c.checks.elections.checkMajority()
	c.trace("%s: voters %v %v, learners %v",
		n.m.id, n.conf.GetVoters(), n.conf.GetVotersOutgoing(), n.conf.GetLearners())
}
