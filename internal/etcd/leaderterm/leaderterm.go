package leaderterm

import (
	"context"

	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/etcd/peek"
)

type termKey struct{}

// AsLeader returns a context that restricts the proposals of [ProposeOnce] to the term in which node
// now leads. It returns lease.ErrNotPrimary if node does not lead, or is transferring its leadership
// and would drop the proposals. The caller should check the reason for its proposal after the call, so
// that the reason belongs to that term.
func AsLeader(ctx context.Context, node raft.Node) (context.Context, error) {
	status := node.Status()
	if status.RaftState != raft.StateLeader || status.LeadTransferee != raft.None {
		return nil, lease.ErrNotPrimary
	}
	return context.WithValue(ctx, termKey{}, status.GetTerm()), nil
}

// ProposeOnce proposes an encoded request through raft, without retries.
//
// Raft forwards the proposals of a deposed leader to its successor, which may have renewed the leases
// that they concern. A request is therefore valid only in this member's own term if ctx comes from
// [AsLeader], or if it is a checkpoint that shortens a lease.
func ProposeOnce(ctx context.Context, node raft.Node, data []byte) error {
	if peek.ShortensLease(data) {
		var err error
		ctx, err = AsLeader(ctx, node)
		if err != nil {
			return err
		}
	}

	term, restricted := ctx.Value(termKey{}).(uint64)
	if !restricted {
		return node.Propose(ctx, data)
	}

	// Raft ignores a message of an earlier term, before it would append or forward it.
	return node.Step(ctx, &raftpb.Message{
		Type:    raftpb.MsgProp.Enum(),
		Term:    &term,
		Entries: []*raftpb.Entry{{Data: data}},
	})
}
