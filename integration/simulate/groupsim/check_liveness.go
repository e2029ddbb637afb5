package groupsim

import (
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

const (
	checkLive = "liveness"

	// livenessBound limits each wait for progress. It covers a ticket timeout, the failure
	// detector's longest threshold and some elections.
	livenessBound = 10 * time.Second
	// livenessBatches is the number of batches by which the bound grows while a disk is overloaded.
	livenessBatches = 30
)

// checkMajoritiesCommit checks, while the lasting faults are in place, that every group with a
// connected majority commits a proposal. Each member gets one, because the core does not relay and
// the leader may be out of some members' reach.
func (c *cluster) checkMajoritiesCommit() {
	// In half of the episodes the groups first have time to fall asleep.
	c.net.Advance(pick(c, 0, 2*time.Second))
	c.trace(nil, "checking that connected majorities commit")

	bound := c.livenessBound()
	proposals := map[*group][]*request{}
	for _, g := range c.groups {
		// Some groups are left alone, so that no request helps them to recover.
		if c.chance(0.5) || !c.hasConnectedMajority(g) {
			continue
		}
		if len(c.active) > 0 {
			c.count("majorities checked under lasting faults")
		}
		for _, r := range g.members() {
			if r.host.responsive() {
				proposals[g] = append(proposals[g], c.propose(r, bound))
			}
		}
	}

	c.await(checkLive, bound, func(g *group) string {
		if len(proposals[g]) == 0 || slices.ContainsFunc(proposals[g], (*request).done) || !c.hasConnectedMajority(g) {
			return ""
		}
		return "a connected majority has committed nothing"
	})
}

// livenessBound returns the limit for a wait for progress under the active faults.
func (c *cluster) livenessBound() time.Duration {
	if slices.ContainsFunc(c.hosts, func(h *host) bool { return h.overloadedDisks > 0 }) {
		return livenessBound + livenessBatches*maxOverloadedBatch
	}
	return livenessBound
}

func (q *request) done() bool { return q.index != 0 }

// hasConnectedMajority reports whether some running replicas of g all reach each other in both
// directions, and form a majority in every configuration from the oldest that one of them uses to
// the latest.
func (c *cluster) hasConnectedMajority(g *group) bool {
	// Bit i of a set stands for host i, and there is no host 0.
	for set := 2; set < 2<<len(c.hosts); set += 2 {
		if c.isConnectedMajority(g, set) {
			return true
		}
	}
	return false
}

// isConnectedMajority reports whether a set of hosts meets the conditions of hasConnectedMajority.
func (c *cluster) isConnectedMajority(g *group, set int) bool {
	oldest := g.conf().index
	for id, r := range g.replicas {
		if set>>id&1 == 0 {
			continue
		}

		if !r.running() || r.applied == 0 {
			return false
		}
		for other, cuts := range c.cuts[id] {
			if set>>other&1 != 0 && cuts > 0 {
				return false
			}
		}
		oldest = min(oldest, r.state.confIndex)
	}

	for _, conf := range g.confs {
		if conf.index >= oldest && !isQuorum(set, conf.ConfState) {
			return false
		}
	}
	return true
}

// isQuorum reports whether a set of hosts is a majority of conf, in both halves if conf is joint.
func isQuorum(set int, conf *raftpb.ConfState) bool {
	return isMajority(set, conf.Voters) && isMajority(set, conf.VotersOutgoing)
}

// isMajority reports whether a set of hosts includes a majority of the voters, if there are any.
func isMajority(set int, voters []uint64) bool {
	n := 0
	for _, id := range voters {
		n += set >> id & 1
	}
	return len(voters) == 0 || 2*n > len(voters)
}

// checkRecovery checks, when no fault is active, that every replica catches up without a new
// request, that the groups fall asleep, and that they then serve requests.
func (c *cluster) checkRecovery() {
	c.trace(nil, "checking that all replicas catch up")
	c.await(checkLive, livenessBound, (*group).lag)
	c.checkRemovalsReported()
	c.checkQuiescence()
	c.await(checkLive, 0, (*group).lag)

	c.trace(nil, "checking that requests succeed")
	requests := map[*group][]*request{}
	for _, g := range c.groups {
		members := g.members()
		// The read comes first, because a proposal would repair a stale commit index.
		read := c.read(pick(c, members...), livenessBound)
		proposal := c.propose(pick(c, members...), livenessBound)
		requests[g] = []*request{read, proposal}
	}

	c.await(checkLive, livenessBound, func(g *group) string {
		for _, q := range requests[g] {
			if !q.done() {
				return fmt.Sprintf("request %x at host %v has not succeeded (error: %v)", q.number, q.at.host.id, q.err)
			}
		}
		return g.lag()
	})
}

// members returns the replicas in the latest configuration, except outgoing voters and learners
// that have not been created yet.
func (g *group) members() (members []*replica) {
	for _, id := range slices.Concat(g.conf().Voters, g.conf().Learners) {
		if r := g.replicas[id]; r != nil {
			members = append(members, r)
		}
	}
	return members
}

// lag returns "" if g has a leader whom all members know and whose whole log they have applied.
// Otherwise it describes what is missing.
func (g *group) lag() string {
	leader := g.leader()
	switch {
	case leader == nil:
		return "there is no leader"
	case len(g.conf().VotersOutgoing) > 0:
		return "the configuration is still joint"
	case len(g.members()) < len(g.conf().Voters)+len(g.conf().Learners):
		return "a learner's host has not been told of the group"
	}

	for _, r := range g.members() {
		if r.lead != uint64(leader.host.id) || r.term != leader.term {
			return fmt.Sprintf("host %v does not follow the leader, host %v", r.host.id, leader.host.id)
		}
		if want := max(g.commitIndex(), leader.lastIndex()); r.applied < want {
			return fmt.Sprintf("host %v has applied index %d of %d", r.host.id, r.applied, want)
		}
	}
	return ""
}
