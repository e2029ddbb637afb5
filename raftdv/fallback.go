package raftdv

import (
	"context"
	"errors"
	"sync"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/base/chans"
)

// Step passes a message that the program's own transport has received to raft, and keeps m, as
// raft.Node.Step does. It does not wait for the Ready loop, except that a proposal may block while there is
// no leader. The Node trusts m.From, so the program must authenticate the sender.
//
// Step returns an error unless Config.Fallback is set, if the node has stopped, or if no correct member
// would send m to this one.
func (n *Node) Step(ctx context.Context, m *raftpb.Message) error {
	if !n.cfg.Fallback {
		return errors.New("raftdv: a Node receives its messages from Config.Network: " +
			"remove the call of Step, or set Config.Fallback")
	}
	if err := n.Err(); err != nil {
		return err
	}
	return n.transport.Step(ctx, m)
}

// ReportUnreachable reports that a message in Ready.Messages could not be sent to member id. It does
// nothing unless Config.Fallback is set, because the node detects the loss of its own messages.
func (n *Node) ReportUnreachable(id uint64) {
	if n.cfg.Fallback {
		n.raft.ReportUnreachable(id)
	}
}

// ReportSnapshot reports the result of sending a MsgSnap in Ready.Messages to member id. It does nothing
// unless Config.Fallback is set, because the node reports the results of its own transfers.
func (n *Node) ReportSnapshot(id uint64, status raft.SnapshotStatus) {
	if n.cfg.Fallback {
		n.raft.ReportSnapshot(id, status)
	}
}

// maxOutbox limits the messages that wait for a Ready. Further ones are dropped, which raft tolerates, except
// for snapshots. Raft sends a member no second snapshot until it learns the result of the first.
const maxOutbox = 1 << 17

// An outbox holds the messages for the next Ready.Messages. A message enters it only when a fabric could send
// it, so it depends on nothing that has yet to be stored.
type outbox struct {
	filled chan struct{} // signaled when messages is not empty; nil without Config.Fallback

	mu       sync.Mutex // guards messages
	messages []*raftpb.Message
}

func (o *outbox) add(msgs []*raftpb.Message) {
	o.mu.Lock()
	defer o.mu.Unlock()

	for _, m := range msgs {
		if len(o.messages) < maxOutbox || m.GetType() == raftpb.MsgSnap {
			o.messages = append(o.messages, m)
		}
	}
	chans.Signal(o.filled)
}

// take removes and returns all messages.
func (o *outbox) take() []*raftpb.Message {
	o.mu.Lock()
	defer o.mu.Unlock()

	msgs := o.messages
	o.messages = nil
	return msgs
}
