package etcdserver

import (
	"context"
	"encoding/json"
	"slices"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/etcd/server/v3/etcdserver/errors"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/raftdv/etcdhook"
)

// dvPropose proposes an encoded request.
func (s *EtcdServer) dvPropose(ctx context.Context, data []byte) error {
	etcdhook.CatchUp(ctx, s.r.transport)
	return etcdhook.Propose(ctx, s.r.transport, etcdhook.Proposal{
		Entry:   &raftpb.Entry{Data: data},
		Unbound: func(ctx context.Context) error { return etcdhook.ProposeOnce(ctx, s.r.Node, data) },
	})
}

// dvProposeConfChange proposes a membership change. If the proposal is lost and etcd would no
// longer accept the change, the waiting request fails with the reason.
func (s *EtcdServer) dvProposeConfChange(ctx context.Context, change raftpb.ConfChangeI) error {
	typ, data, err := raftpb.MarshalConfChange(change)
	if err != nil {
		return err
	}
	cc, _ := change.AsV1() // etcd proposes only v1 changes.
	return etcdhook.Propose(etcdhook.Retryable(ctx), s.r.transport, etcdhook.Proposal{
		Entry:   &raftpb.Entry{Type: typ.Enum(), Data: data},
		Unbound: func(ctx context.Context) error { return s.r.ProposeConfChange(ctx, change) },
		MayRetry: func(ctx context.Context) bool {
			err := s.dvMayReconfigure(ctx, cc)
			if err != nil && ctx.Err() == nil {
				s.Logger().Warn("a member change was lost and cannot be retried safely; it was not applied, even if etcd's next log message says so",
					zap.String("raft-conf-change", cc.GetType().String()), zap.String("raft-conf-change-node-id", types.ID(cc.GetNodeId()).String()), zap.Error(err))
				advanced := make(chan struct{})
				close(advanced)
				s.w.Trigger(cc.GetId(), &confChangeResponse{raftAdvanceC: advanced, err: err})
			}
			return err == nil
		},
	})
}

// dvMayReconfigure repeats the checks that etcd made before it first proposed cc, after applying
// the changes that were committed in the meantime. etcd's checks count a member that has just
// stalled as active, so a change of the voters must also pass etcdhook.KeepsQuorum.
func (s *EtcdServer) dvMayReconfigure(ctx context.Context, cc *raftpb.ConfChange) error {
	err := s.dvReadNotify(ctx)
	if err != nil || cc.GetType() == raftpb.ConfChangeUpdateNode {
		return err
	}
	var change membership.ConfigChangeContext
	if cc.GetType() != raftpb.ConfChangeRemoveNode {
		if err := json.Unmarshal(cc.Context, &change); err != nil {
			return err
		}
	}
	id, voters, added := types.ID(cc.GetNodeId()), s.cluster.VotingMemberIDs(), 0
	switch {
	case cc.GetType() == raftpb.ConfChangeRemoveNode:
		err, voters = s.mayRemoveMember(id), slices.DeleteFunc(voters, func(v types.ID) bool { return v == id })
	case change.IsPromote:
		err, voters = s.mayPromoteMember(id), append(voters, id)
	case change.IsLearner:
		return s.mayAddMember(change.Member)
	default:
		err, added = s.mayAddMember(change.Member), 1
	}
	if err == nil && s.Cfg.StrictReconfigCheck && !etcdhook.KeepsQuorum(ctx, s.r.transport, voters, added) {
		return errors.ErrUnhealthy
	}
	return err
}

// dvPublish announces this member's name and client URLs.
func (s *EtcdServer) dvPublish(ctx context.Context, r *pb.InternalRaftRequest) (proto.Message, error) {
	return s.raftRequest(etcdhook.Retryable(ctx), r)
}

// DVRetries reports whether lost proposals are retried.
func (s *EtcdServer) DVRetries() bool { return etcdhook.Retries(s.r.transport) }

// DVRequiredLeader returns the leader, for a request that requires one.
func (s *EtcdServer) DVRequiredLeader() types.ID { return s.r.dvVacancy.Leader(s, s.r.transport) }
