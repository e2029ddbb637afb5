package multiraft

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/raftdv/dv/fabric"
)

// The core never reads a snapshot, because that may take longer than a heartbeat. Raft gets a
// placeholder, and its MsgSnap only puts the group into the queue of the receiving host. Each host has
// its own queue and its own limit, so a slow receiver delays no other.

// A Transfer is a snapshot that the caller must send. The caller
//
//  1. obtains the current snapshot from Storage, while it continues to serve the core;
//  2. calls SnapshotOpened;
//  3. sends the resulting message with the snapshot's data, unless the message is nil; and
//  4. calls SnapshotSent in any case.
type Transfer struct {
	Group   ID
	To      fabric.MemberID
	Storage raft.Storage

	group *group
}

// A snapshotQueue holds the groups that wait to send a snapshot to one peer. Each group occurs at most
// once. Waiting costs no memory for the snapshot, which is not opened yet.
type snapshotQueue struct {
	order  []*group // oldest first
	queued map[*group]bool
}

func (q *snapshotQueue) push(g *group) {
	if q.queued[g] {
		return
	}
	if q.queued == nil {
		q.queued = map[*group]bool{}
	}

	q.queued[g] = true
	q.order = append(q.order, g)
}

func (q *snapshotQueue) pop() *group {
	g := q.order[0]
	q.order[0] = nil
	q.order = q.order[1:]
	delete(q.queued, g)
	return g
}

// queueSnapshot handles raft's request to send a snapshot.
func (c *Core) queueSnapshot(g *group, to fabric.MemberID) {
	if p := c.peer(to); p != nil {
		p.snapshots.push(g)
		return
	}
	g.node.ReportSnapshot(uint64(to), raft.SnapshotFailure)
}

// abandonSnapshots empties a peer's queue. Raft asks again when the peer responds to a heartbeat.
func (p *peer) abandonSnapshots() {
	for len(p.snapshots.order) > 0 {
		if g := p.snapshots.pop(); !g.removed {
			g.node.ReportSnapshot(uint64(p.id), raft.SnapshotFailure)
		}
	}
}

// owesSnapshot reports whether the replica leads, and waits for a snapshot to reach the given host.
func (g *group) owesSnapshot(to fabric.MemberID) (owes bool) {
	if g.removed || !g.leadsTerm(g.term) {
		return false
	}

	g.node.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		if id == uint64(to) {
			owes = pr.State == tracker.StateSnapshot
		}
	})
	return owes
}

// Snapshots returns the transfers to start now.
func (c *Core) Snapshots() (started []*Transfer) {
	for _, p := range c.peers {
		if !p.reachable {
			p.abandonSnapshots()
		}

		for len(p.snapshots.order) > 0 && c.transfersTo(p.id) < c.cfg.MaxSnapshots {
			// If an earlier transfer still runs, its end makes raft find out whether it needs another.
			g := p.snapshots.pop()
			running := slices.ContainsFunc(c.transfers, func(t *Transfer) bool { return t.group == g && t.To == p.id })
			if running || !g.owesSnapshot(p.id) {
				continue
			}

			t := &Transfer{Group: g.id, To: p.id, Storage: g.storage, group: g}
			g.catchUps.BeginTransfer(uint64(p.id))
			c.transfers = append(c.transfers, t)
			started = append(started, t)
		}
	}
	return started
}

// transfersTo returns the number of running transfers to a host.
func (c *Core) transfersTo(id fabric.MemberID) (n int) {
	for _, t := range c.transfers {
		if t.To == id {
			n++
		}
	}
	return n
}

// SnapshotOpened reports the metadata of a transfer's snapshot, or the error with which the storage
// failed to provide one. It returns the MsgSnap to send, without data, or nil if nothing is to be sent.
// An error other than raft.ErrSnapshotTemporarilyUnavailable stops the replica.
func (c *Core) SnapshotOpened(
	now time.Duration, t *Transfer, meta *raftpb.SnapshotMetadata, err error,
) *raftpb.Message {
	c.now = now

	// A replica that no longer leads may have a snapshot of a later term than the one that it led.
	g := t.group
	if !g.owesSnapshot(t.To) || errors.Is(err, raft.ErrSnapshotTemporarilyUnavailable) {
		return nil
	}
	if err != nil {
		c.stop(g, err)
		return nil
	}
	if !c.isUsableSnapshot(g, t.To, meta) {
		return nil
	}

	g.catchUps.Opened(uint64(t.To), meta.GetIndex())
	c.stats.SnapshotsSent++
	return &raftpb.Message{
		Type:     raftpb.MsgSnap.Enum(),
		From:     new(uint64(c.cfg.Self)),
		To:       new(uint64(t.To)),
		Term:     new(g.term),
		Snapshot: &raftpb.Snapshot{Metadata: meta},
	}
}

// SnapshotSent reports the end of a transfer, the bytes of data that it has read, and whether the peer
// has received the snapshot.
func (c *Core) SnapshotSent(now time.Duration, t *Transfer, bytes uint64, ok bool) {
	c.now = now
	c.stats.SnapshotBytes += bytes
	c.transfers = slices.DeleteFunc(c.transfers, func(other *Transfer) bool { return other == t })

	g := t.group
	g.catchUps.EndTransfer(uint64(t.To))
	if g.removed {
		return
	}

	status := raft.SnapshotFailure
	if ok {
		status = raft.SnapshotFinish
	}
	g.node.ReportSnapshot(uint64(t.To), status)
	c.touch(g)
}

// Storage returns the storage of a running replica.
func (c *Core) Storage(id ID) (raft.Storage, error) {
	g, err := c.lookup(c.now, id)
	if err != nil {
		return nil, err
	}
	return g.storage, nil
}

// HasInput reports whether a replica may have had input that no call of Ready has processed. Once that
// is false, a snapshot that the replica has received is in a Ready or has been ignored.
func (c *Core) HasInput(id ID) bool {
	g := c.byID[id]
	return g != nil && g.dirty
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
