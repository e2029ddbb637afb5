package groups

import (
	"cmp"
	"fmt"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// A Snapshot is a MsgSnap that the caller must transfer to the host in its To field.
type Snapshot struct {
	Group   ID
	Message *raftpb.Message
}

// snapshots limits the number and the rate of a host's outgoing snapshots. A group that exceeds a
// limit is refused before its snapshot is built, so waiting costs no memory.
type snapshots struct {
	active   int           // snapshots that raft has fetched and whose transfer has not ended
	nextAt   time.Duration // the earliest time for another snapshot
	resumeAt time.Duration // until when the groups that were last resumed have time to ask
	waiting  []*group      // the groups that were refused, oldest first
	out      []Snapshot
}

func (s *snapshots) deadline(cfg *Config) time.Duration {
	if len(s.waiting) == 0 || s.active >= cfg.MaxSnapshots {
		return never
	}
	return max(s.nextAt, s.resumeAt)
}

// limitedStorage applies the host's limits to a group's calls of Snapshot.
type limitedStorage struct {
	raft.Storage
	core  *Core
	group *group
}

func (l limitedStorage) Snapshot() (*raftpb.Snapshot, error) {
	c := l.core
	g := l.group
	s := &c.snapshots

	if s.active >= c.cfg.MaxSnapshots || c.now < s.nextAt {
		if !g.wantsSnapshot {
			g.wantsSnapshot = true
			s.waiting = append(s.waiting, g)
		}
		return nil, raft.ErrSnapshotTemporarilyUnavailable
	}

	snap, err := l.Storage.Snapshot()
	if err != nil {
		return snap, err
	}
	s.active++
	g.snapshotSlots++

	// The transfer itself is not paced. The next one waits until the average is within the limit.
	seconds := float64(len(snap.GetData())) / float64(c.cfg.SnapshotRate)
	s.nextAt = c.now + time.Duration(seconds*float64(time.Second))
	return snap, nil
}

// resumeSnapshots wakes the leaders that have waited longest to send a snapshot, as many as
// Config.MaxSnapshots allows. Each sends a heartbeat, and the follower's response makes raft call
// Storage.Snapshot again.
func (c *Core) resumeSnapshots() {
	s := &c.snapshots
	if c.now < s.deadline(&c.cfg) {
		return
	}
	s.resumeAt = c.now + c.cfg.TickInterval

	free := c.cfg.MaxSnapshots - s.active
	for free > 0 && len(s.waiting) > 0 {
		g := s.waiting[0]
		s.waiting[0] = nil
		s.waiting = s.waiting[1:]
		g.wantsSnapshot = false

		if !g.removed {
			free--
			g.tickAt = 0
			c.touch(g)
		}
	}
}

func (c *Core) sendSnapshot(g *group, m *raftpb.Message) {
	g.snapshotSlots--
	if to := m.GetTo(); !c.isUsableSnapshot(g, fabric.MemberID(to), m.GetSnapshot().GetMetadata()) {
		c.snapshots.active--
		g.node.ReportSnapshot(to, raft.SnapshotFailure)
		return
	}

	c.snapshots.out = append(c.snapshots.out, Snapshot{Group: g.id, Message: m})
	c.stats.SnapshotsSent++
	c.stats.SnapshotBytes += uint64(len(m.GetSnapshot().GetData()))
}

// Snapshots returns the snapshots to send now.
func (c *Core) Snapshots() []Snapshot {
	out := c.snapshots.out
	c.snapshots.out = nil
	return out
}

// SnapshotSent reports the end of a snapshot's transfer, and whether the peer has received it.
func (c *Core) SnapshotSent(now time.Duration, id ID, to fabric.MemberID, ok bool) {
	// The transfer counted towards the limit even if its group has been removed since.
	c.snapshots.active--
	c.snapshots.resumeAt = 0

	g, err := c.lookup(now, id)
	if err != nil {
		return
	}

	status := raft.SnapshotFailure
	if ok {
		status = raft.SnapshotFinish
	}
	g.node.ReportSnapshot(uint64(to), status)
	c.touch(g)
}

// ReceiveSnapshot passes a peer's MsgSnap to a group.
func (c *Core) ReceiveSnapshot(now time.Duration, from fabric.MemberID, id ID, m *raftpb.Message) error {
	g, err := c.lookup(now, id)
	if err != nil {
		return err
	}
	if m.GetType() != raftpb.MsgSnap {
		return fmt.Errorf("group %d: received %v in place of a snapshot", id, m.GetType())
	}

	if g.reconfiguring {
		// Raft would adopt the snapshot's configuration at once, and the program would then apply an
		// older change to it. The leader sends another snapshot if the replica still needs one.
		return nil
	}

	c.touch(g)
	c.guard(g, func() { err = c.step(g, from, m) })
	return cmp.Or(g.err, err)
}
