package multiraft

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// Raft learns that a group has no leader from its timers, which never fire here, and it does not report
// a removal or a useless snapshot at all. The core adds these notices to a group's next Ready, and
// makes a Ready for them if raft has none.

// notices holds what the program has been told about a replica, and what it is still to be told.
type notices struct {
	told           raft.SoftState
	removed        bool
	snapshotNeeded bool
	// askAgainAt is the earliest time for another request for a snapshot.
	askAgainAt time.Duration
}

// softState returns the replica's role and leader as the program sees them. A replica that has had no
// usable leader for a while names none. Raft's own state stays as it is, so that the leader can resume
// without an election.
func (c *Core) softState(g *group, s raft.SoftState) raft.SoftState {
	if g.election == nil || c.now < g.election.leaderlessAt {
		return s
	}

	s.Lead = raft.None
	if s.RaftState == raft.StateLeader {
		s.RaftState = raft.StateFollower
	}
	return s
}

// currentSoftState returns the soft state for the program as of raft's last Ready.
func (c *Core) currentSoftState(g *group) raft.SoftState {
	return c.softState(g, raft.SoftState{Lead: uint64(g.lead), RaftState: g.state})
}

// hasNotices reports whether the program must be told something about the replica.
func (c *Core) hasNotices(g *group) bool {
	n := &g.notices
	return n.removed || n.snapshotNeeded || n.told != c.currentSoftState(g)
}

// noticeDeadline returns the time at which the program must be told that the group has no leader.
func (g *group) noticeDeadline() time.Duration {
	if g.election == nil || g.notices.told.Lead == raft.None {
		return never
	}
	return g.election.leaderlessAt
}

// withNotices returns the Ready for the program, which is raft's together with the pending notices.
func (c *Core) withNotices(g *group, rd *raft.Ready) Ready {
	n := &g.notices
	out := Ready{Group: g.id, Ready: *rd, Removed: n.removed, SnapshotNeeded: n.snapshotNeeded}
	n.removed = false
	n.snapshotNeeded = false

	out.SoftState = nil
	if s := c.currentSoftState(g); s != n.told {
		n.told = s
		out.SoftState = new(s)
	}
	return out
}

// isUsableSnapshot reports whether a follower would accept a snapshot. If it would not, the program is
// asked for a newer one, as soon as it has applied enough to take one that the follower accepts.
func (c *Core) isUsableSnapshot(g *group, to fabric.MemberID, meta *raftpb.SnapshotMetadata) bool {
	conf := meta.GetConfState()
	listed := slices.Contains(slices.Concat(conf.GetVoters(), conf.GetVotersOutgoing(), conf.GetLearners()), uint64(to))
	forgottenTerm := g.follower(to).forgottenTerm
	if listed && meta.GetTerm() > forgottenTerm {
		return true
	}

	canImprove := g.final.index > meta.GetIndex() && g.final.term > forgottenTerm
	if n := &g.notices; canImprove && c.now >= n.askAgainAt {
		n.snapshotNeeded = true
		n.askAgainAt = c.now + noticeTicks*c.cfg.TickInterval
	}
	return false
}

// unknownGroups collects the groups for which messages have arrived although the host has no replica.
type unknownGroups struct {
	// seen holds the groups that are in pending or were reported before forgetAt.
	seen     map[ID]bool
	forgetAt time.Duration
	pending  []Ready
}

// noteUnknown schedules the report of a message for an unknown group, unless there was one recently.
func (c *Core) noteUnknown(id ID, from fabric.MemberID) {
	if !c.cfg.ReportUnknownGroups || c.stopped[id] != nil {
		return
	}

	u := &c.unknown
	if c.now >= u.forgetAt && len(u.pending) == 0 {
		u.seen = map[ID]bool{}
		u.forgetAt = c.now + noticeTicks*c.cfg.TickInterval
	}
	if u.seen[id] || len(u.seen) >= maxUnknownGroups {
		return
	}

	u.seen[id] = true
	u.pending = append(u.pending, Ready{Group: id, UnknownFrom: from})
}

// reportUnknown adds a Ready to the batch for each pending group that is still unknown.
func (c *Core) reportUnknown(batch []Ready) []Ready {
	for _, rd := range c.unknown.pending {
		if c.byID[rd.Group] == nil && c.stopped[rd.Group] == nil {
			batch = append(batch, rd)
			c.batch = append(c.batch, stored{})
		}
	}
	c.unknown.pending = nil
	return batch
}
