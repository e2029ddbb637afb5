package groupsim

import (
	"fmt"
	"slices"

	"go.etcd.io/raft/v3/raftpb"
)

const checkNotice = "notices"

func isMember(conf *raftpb.ConfState, h *host) bool {
	return slices.Contains(slices.Concat(conf.GetVoters(), conf.GetVotersOutgoing(), conf.GetLearners()), uint64(h.id))
}

// checkRemoved checks that a replica whose removal the core reports is not a member of its group.
func (c *cluster) checkRemoved(r *replica) {
	c.count("removals reported")
	r.removed = true
	if isMember(r.g.conf().ConfState, r.host) {
		c.fail(checkNotice, r.g, "host %v is told of its removal, but is a member%s", r.host.id, r.g.describe())
	}
}

// checkUnknown checks that a host has no replica of a group that its core reports as unknown.
func (c *cluster) checkUnknown(g *group, h *host) {
	if g.replicas[h.id] != nil {
		c.fail(checkNotice, g, "host %v is told that the group is unknown, but has a replica", h.id)
	}
}

// checkRemovalsReported checks, when no fault is active, that removed replicas learn of their removal.
func (c *cluster) checkRemovalsReported() {
	c.await(checkNotice, livenessBound, func(g *group) string {
		if r := g.removedReplica(); r != nil && r.awaitsRemoval() {
			return fmt.Sprintf("host %v has not been told of its removal", r.host.id)
		}
		return ""
	})
}

// removedReplica returns the replica that a move has removed from g and not deleted yet, or nil.
func (g *group) removedReplica() *replica {
	if m := g.move; m != nil && !m.deleted && !isMember(g.conf().ConfState, m.from) {
		return g.replicas[m.from.id]
	}
	return nil
}

// awaitsRemoval reports whether a removed replica is still to be told. It can be told only if it has a
// log, and if one of the voters that it knows is still a member.
func (r *replica) awaitsRemoval() bool {
	knowsMember := slices.ContainsFunc(r.g.members(), func(other *replica) bool {
		return slices.Contains(r.conf.GetVoters(), uint64(other.host.id))
	})
	return !r.removed && knowsMember
}
