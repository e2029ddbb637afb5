package multiraft

import (
	"context"
	"encoding/binary"
	"fmt"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/groups"
)

// groupIDSize is the size of the Context field of a MsgSnap, which holds the group's ID in
// little-endian order.
const groupIDSize = 8

// sendSnapshot starts the transfer of a snapshot, and reports its result to the core.
func (h *Host) sendSnapshot(s groups.Snapshot) {
	to := fabric.MemberID(s.Message.GetTo())
	s.Message.Context = binary.LittleEndian.AppendUint64(nil, uint64(s.Group))
	h.transport.SendSnapshotData(s.Message, func(err error) {
		h.inbox.add(event{kind: eventCall, call: &call{f: func(c *groups.Core, now time.Duration) error {
			c.SnapshotSent(now, s.Group, to, err == nil)
			return nil
		}}})
	})
}

// A snapshotReceiver takes the place of the single raft group that the transport normally serves.
// Snapshots are the only messages that reach it. The core learns of losses through tickets and
// sendSnapshot, so the reports are not needed.
type snapshotReceiver struct{ h *Host }

func (r snapshotReceiver) Process(_ context.Context, m *raftpb.Message) error {
	if m.GetType() != raftpb.MsgSnap || len(m.Context) != groupIDSize {
		return fmt.Errorf("multiraft: member %x sent a %v that belongs to no group: give each cluster its own ClusterID", m.GetFrom(), m.GetType())
	}
	group := groups.ID(binary.LittleEndian.Uint64(m.Context))
	m.Context = nil
	return r.h.do(func(c *groups.Core, now time.Duration) error {
		return c.ReceiveSnapshot(now, fabric.MemberID(m.GetFrom()), group, m)
	})
}

func (snapshotReceiver) IsIDRemoved(uint64) bool                    { return false }
func (snapshotReceiver) ReportUnreachable(uint64)                   {}
func (snapshotReceiver) ReportSnapshot(uint64, raft.SnapshotStatus) {}
