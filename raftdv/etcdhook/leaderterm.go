package etcdhook

import (
	"context"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// fieldLeaseCheckpoint is the protobuf field number of a checkpoint in etcd's InternalRaftRequest.
const fieldLeaseCheckpoint protowire.Number = 11

type leaderTermKey struct{}

// AsLeader returns a context that restricts the proposals of [ProposeOnce] to the term in which node
// now leads. It returns lease.ErrNotPrimary if node does not lead, or is transferring its leadership
// and would drop the proposals. The caller should check the reason for its proposal after the call, so
// that the reason belongs to that term.
func AsLeader(ctx context.Context, node raft.Node) (context.Context, error) {
	status := node.Status()
	if status.RaftState != raft.StateLeader || status.LeadTransferee != raft.None {
		return nil, lease.ErrNotPrimary
	}
	return context.WithValue(ctx, leaderTermKey{}, status.GetTerm()), nil
}

// ProposeOnce proposes an encoded request through raft, without retries.
//
// Raft forwards the proposals of a deposed leader to its successor, which may have renewed the leases
// that they concern. A request is therefore valid only in this member's own term if ctx comes from
// [AsLeader], or if it is a checkpoint that shortens a lease.
func ProposeOnce(ctx context.Context, node raft.Node, data []byte) error {
	if shortensLease(data) {
		var err error
		ctx, err = AsLeader(ctx, node)
		if err != nil {
			return err
		}
	}

	term, restricted := ctx.Value(leaderTermKey{}).(uint64)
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

// shortensLease reports whether data is a checkpoint that records the remaining time of a lease. The
// checkpoint with which a renewal clears that record is valid under any leader.
func shortensLease(data []byte) bool {
	field := findField(data, fieldLeaseCheckpoint, protowire.BytesType)
	if field == nil {
		return false
	}

	var request pb.LeaseCheckpointRequest
	encoded, _ := protowire.ConsumeBytes(field)
	if proto.Unmarshal(encoded, &request) != nil {
		return false
	}
	return slices.ContainsFunc(request.GetCheckpoints(), func(c *pb.LeaseCheckpoint) bool {
		return c.GetRemaining_TTL() > 0
	})
}
