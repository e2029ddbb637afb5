package multiraft

import (
	"context"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/groups"
	"github.com/raftdv/dv/internal/transport/snapshot"
)

func (h *Host) newTransfers() *snapshot.Transfers {
	return snapshot.New(snapshot.Config{
		Self:     h.self.ID,
		Logger:   h.cfg.Network.Logger,
		InMemory: true,
		Process:  h.receiveSnapshot,
		Window:   snapshot.DefaultWindow,
		Stall:    snapshot.DefaultStall,
	})
}

// sendSnapshot starts the transfer of a snapshot, and reports its result to the core.
func (h *Host) sendSnapshot(s groups.Snapshot) {
	to := fabric.MemberID(s.Message.GetTo())
	ended := func(_ bool, err error) {
		report := func(c *groups.Core, now time.Duration) error {
			c.SnapshotSent(now, s.Group, to, err == nil)
			return nil
		}
		h.inbox.add(event{kind: eventCall, call: &call{f: report}})
	}

	peer := h.network.peer(to)
	if peer == nil {
		ended(false, fabric.ErrUnknownPeer)
		return
	}

	m := snapshot.Split(s.Message)
	m.Group = uint64(s.Group)
	h.network.transfers.Send(peer, m, ended)
}

// receiveSnapshot passes a complete snapshot to the core. The transfer has verified its sender.
func (h *Host) receiveSnapshot(_ context.Context, group uint64, m *raftpb.Message) error {
	return h.do(func(c *groups.Core, now time.Duration) error {
		return c.ReceiveSnapshot(now, fabric.MemberID(m.GetFrom()), groups.ID(group), m)
	})
}

// A snapshotPeer is another host as the end of transfers. It implements snapshot.Peer.
type snapshotPeer struct {
	port   fabric.Port
	id     fabric.MemberID
	ctx    context.Context // canceled when the peer is removed
	cancel context.CancelFunc

	up          atomic.Bool
	incarnation atomic.Uint64
}

func newSnapshotPeer(port fabric.Port, id fabric.MemberID) *snapshotPeer {
	ctx, cancel := context.WithCancel(context.Background())
	return &snapshotPeer{port: port, id: id, ctx: ctx, cancel: cancel}
}

func (p *snapshotPeer) ID() fabric.MemberID      { return p.id }
func (p *snapshotPeer) Incarnation() uint64      { return p.incarnation.Load() }
func (p *snapshotPeer) Context() context.Context { return p.ctx }
func (p *snapshotPeer) CanReply() bool           { return p.up.Load() }

// Receiving counts nothing, because Stats counts snapshots at their sender.
func (p *snapshotPeer) Receiving() func(error) { return func(error) {} }

func (p *snapshotPeer) Send(f fabric.Outgoing) error {
	f.To = []fabric.MemberID{p.id}
	f.Class = fabric.ClassUnordered
	return p.port.Send([]fabric.Outgoing{f})
}
