package etcdserver

import (
	"context"
	"encoding/json"

	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/raftdv"
	dvplug "github.com/raftdv/dv/raftdv/plug"
)

// dvPropose proposes an encoded request.
func (s *EtcdServer) dvPropose(ctx context.Context, data []byte) error {
	dvplug.CatchUp(ctx, s.r.transport)
	return dvplug.Propose(ctx, s.r.transport, raftdv.Proposal{
		Entry:   &raftpb.Entry{Data: data},
		Unbound: func(ctx context.Context) error { return s.r.Propose(ctx, data) },
	})
}

// dvProposeConfChange proposes a member change. If the change is lost and etcd would no longer
// accept it, the caller that waits for it gets the reason.
func (s *EtcdServer) dvProposeConfChange(ctx context.Context, change raftpb.ConfChangeI) error {
	typ, data, err := raftpb.MarshalConfChange(change)
	if err != nil {
		return err
	}
	cc, _ := change.AsV1() // etcd makes no other kind.
	return dvplug.Propose(dvplug.Retryable(ctx), s.r.transport, raftdv.Proposal{
		Entry:   &raftpb.Entry{Type: typ.Enum(), Data: data},
		Unbound: func(ctx context.Context) error { return s.r.ProposeConfChange(ctx, change) },
		MayRetry: func(ctx context.Context) bool {
			err := s.dvMayReconfigure(ctx, cc)
			if err != nil && ctx.Err() == nil {
				advanced := make(chan struct{})
				close(advanced)
				s.w.Trigger(cc.GetId(), &confChangeResponse{raftAdvanceC: advanced, err: err})
			}
			return err == nil
		},
	})
}

// dvMayReconfigure repeats the checks that etcd made before it first proposed cc, once this
// member knows which peers have failed and has applied the changes that were committed meanwhile.
func (s *EtcdServer) dvMayReconfigure(ctx context.Context, cc *raftpb.ConfChange) error {
	if err := dvplug.AwaitLiveness(ctx, s.r.transport); err != nil {
		return err
	}
	if err := s.dvReadNotify(ctx); err != nil {
		return err
	}
	switch cc.GetType() {
	case raftpb.ConfChangeRemoveNode:
		return s.mayRemoveMember(types.ID(cc.GetNodeId()))
	case raftpb.ConfChangeAddNode, raftpb.ConfChangeAddLearnerNode:
		var change membership.ConfigChangeContext
		if err := json.Unmarshal(cc.Context, &change); err != nil {
			return err
		}
		if change.IsPromote {
			return s.mayPromoteMember(change.ID)
		}
		return s.mayAddMember(change.Member)
	}
	return nil
}

// dvPublish announces this member's name and client URLs.
func (s *EtcdServer) dvPublish(ctx context.Context, r *pb.InternalRaftRequest) (proto.Message, error) {
	return s.raftRequest(dvplug.Retryable(ctx), r)
}

// DVRequiredLeader returns the leader, for a request that requires one.
func (s *EtcdServer) DVRequiredLeader() types.ID { return s.r.dvVacancy.Leader(s, s.r.transport) }
