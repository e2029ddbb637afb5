package hooks

import (
	"context"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/etcd/ahead"
	"github.com/raftdv/dv/internal/etcd/forward"
	"github.com/raftdv/dv/internal/etcd/guard"
	"github.com/raftdv/dv/internal/etcd/inherit"
	"github.com/raftdv/dv/internal/etcd/pace"
	"github.com/raftdv/dv/internal/etcd/transfer"
)

// This file shows how the server's calls of raft, and raft's Readys, pass through the features.

// maxCommittedBytes limits the committed entries in one Ready. A Ready can cost a sync, so etcd's own limit of
// 1 MB lets a slow disk apply only a few large entries per second. The entries are in memory anyway.
const maxCommittedBytes = 64 << 20

// SetRaftLimits sets the limits in cfg that concern large entries. The server calls it before it starts its raft
// node.
func SetRaftLimits(cfg *raft.Config) {
	cfg.MaxCommittedSizePerReady = maxCommittedBytes

	current().Engine.LimitInflight(cfg)
}

// A node is raft's node with the features. Its other methods go straight to raft.
type node struct {
	raft.Node

	tracker     *forward.Tracker    // notes who sends heartbeats and appends, so that requests find the leader
	inheritance *inherit.Lessor     // notes transfers of leadership that restart the TTLs; nil if it is off
	ahead       *ahead.Applier      // applies writes before a Ready delivers them; nil if that is off
	pacer       *pace.Pacer         // spreads a burst of large proposals over several Readys
	transfers   *transfer.Postponer // makes a transfer of leadership wait for its successor
	guard       *guard.Node         // holds member changes, campaigns and snapshots while the voters are outdated
}

// Connect returns the node that the server must use instead of n. The server calls it before it starts the transport.
func (m *Member) Connect(n raft.Node) raft.Node {
	if m.isZero() {
		return n // The settings are invalid, which the transport is about to report.
	}

	m.node = &node{
		Node:        n,
		tracker:     m.tracker,
		inheritance: m.inheritance,
		pacer:       pace.New(n.Status, m.transport.SyncTime),
		transfers:   transfer.New(n, m.cfg, m.transport),
		guard:       &guard.Node{Node: n},
	}
	m.node.guard.Connect(m.cfg, m.server, m.transport)
	m.lessor.ConnectNode(n.ReadIndex)

	if m.settings.ApplyAhead {
		m.node.ahead = ahead.New(ahead.Config{
			Status:   n.Status,
			Log:      m.server.DVLog(),
			Limit:    m.transport.AheadLimit,
			Check:    m.failAltered,
			Announce: m.transport.Committed,
		})
	}
	return m.node
}

// Step implements raft.Node.
func (n *node) Step(ctx context.Context, m *raftpb.Message) error {
	if m.GetType() == raftpb.MsgProp {
		return n.pacer.Step(ctx, m, n.guard.Step)
	}

	n.tracker.Hear(m)
	hint := ahead.HintOf(m) // Raft may modify the message once it has it.
	err := n.guard.Step(ctx, m)
	if n.ahead != nil {
		n.ahead.Stepped(hint)
	}
	return err
}

// Propose implements raft.Node.
func (n *node) Propose(ctx context.Context, data []byte) error {
	return n.pacer.Propose(ctx, data, n.Node.Propose)
}

// ProposeConfChange implements raft.Node.
func (n *node) ProposeConfChange(ctx context.Context, cc raftpb.ConfChangeI) error {
	return n.guard.ProposeConfChange(ctx, cc)
}

// TransferLeadership implements raft.Node.
func (n *node) TransferLeadership(ctx context.Context, lead, successor uint64) {
	if n.inheritance != nil {
		n.inheritance.TransferRequested(n.Status().GetTerm())
	}
	n.transfers.TransferLeadership(ctx, lead, successor)
}

// Tick implements raft.Node.
func (n *node) Tick() { n.guard.Tick() }

// Advance implements raft.Node.
func (n *node) Advance() {
	n.Node.Advance()
	n.pacer.Renew()
}

// Stop implements raft.Node. The proposals that the pacer holds then fail with raft.ErrStopped.
func (n *node) Stop() {
	n.Node.Stop()
	n.pacer.Renew()
}

// NoteLeader is called by the raft loop before it publishes a change of leader. Both from and to may
// be raft.None.
func (m *Member) NoteLeader(from, to uint64) { m.vacancy.Note(from, to) }

// BeginReady is called by the raft loop before it applies the entries of rd or sends its messages. It
// may remove messages from rd.
func (m *Member) BeginReady(rd *raft.Ready) {
	n := m.node
	if n == nil {
		return
	}

	// This comes first, so that the apply loop is not in failAltered at the same time.
	if n.ahead != nil {
		n.ahead.BeginReady()
	}
	n.tracker.BeginReady(rd)
	n.guard.BeginReady(rd)
	m.failAltered(rd.CommittedEntries)
	if n.inheritance != nil {
		n.inheritance.Sending(rd.Messages)
	}
}

// Stored is called by the raft loop after it has saved the entries and hard state of rd.
func (m *Member) Stored(rd *raft.Ready) {
	if m.isZero() {
		return
	}

	m.transport.Stored(rd)
	if m.node.ahead != nil {
		m.node.ahead.Stored(rd.HardState)
	}
	if m.dataCheck != nil {
		m.dataCheck.Stored(rd.HardState.GetCommit())
	}
}
