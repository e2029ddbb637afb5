package etcdhook

import (
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/etcd/guard"
	"github.com/raftdv/dv/internal/etcd/raftnode"
)

// A Node is the raft node of a patched server. It guards member changes and, with the write
// pipeline, continues while the WAL syncs.
type Node struct {
	guarded   guard.Node
	pipelined *raftnode.Node // nil unless the pipeline is on
}

// StartNode replaces raft.StartNode or, without peers, raft.RestartNode. Like them, it panics if cfg
// is invalid. The server must pass the result to [Member.Connect]. Unless the transport is disabled,
// StartNode limits cfg.MaxInflightBytes to what the transport can queue.
func StartNode(cfg *raft.Config, peers []raft.Peer) *Node {
	if Enabled() {
		engine.LimitInflight(cfg)
	}

	n := new(Node)
	switch {
	case Current().Pipeline == SwitchOn:
		pipelined, err := raftnode.New(cfg, peers)
		if err != nil {
			panic(err)
		}
		n.pipelined = pipelined
		n.guarded.Node = pipelined
	case len(peers) == 0:
		n.guarded.Node = raft.RestartNode(cfg)
	default:
		n.guarded.Node = raft.StartNode(cfg, peers)
	}
	return n
}

// Raft returns the node for the server's raft loop.
func (n *Node) Raft() raft.Node { return &n.guarded }

// Connect connects the raft node to the server, which must not have added peers to its transport yet.
// save is the Save method of the server's storage. Connect returns the write pipeline, or nil if it is
// off. A server with a pipeline must no longer call save itself.
func (m *Member) Connect(n *Node, save func(*raftpb.HardState, []*raftpb.Entry) error) *Pipeline {
	m.node = &n.guarded
	m.node.Connect(m.cfg, m.server, m.transport)

	if n.pipelined != nil {
		m.pipeline = m.startPipeline(n.pipelined, save, m.transport)
	}
	return m.pipeline
}

// NoteLeader is called by the raft loop before it publishes a change of leader. Both from and to may
// be raft.None.
func (m *Member) NoteLeader(from, to uint64) { m.vacancy.Note(from, to) }

// BeginReady is called by the raft loop before it applies the entries of rd or sends its messages. It
// may remove messages from rd.
func (m *Member) BeginReady(rd *raft.Ready) {
	if !m.isZero() {
		m.node.BeginReady(rd)
		m.failAltered(rd.CommittedEntries)
	}
}

// Stored is called by the raft loop after it has saved the entries and hard state of rd. With the
// pipeline, they may only have been queued.
func (m *Member) Stored(rd *raft.Ready) {
	if m.isZero() {
		return
	}

	if m.pipeline != nil {
		m.pipeline.saved(rd)
	} else {
		m.transport.Stored(rd)
	}

	if m.dataCheck != nil {
		m.dataCheck.Stored(rd.HardState.GetCommit())
	}
}
