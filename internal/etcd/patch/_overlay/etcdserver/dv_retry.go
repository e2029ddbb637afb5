package etcdserver

import (
	"context"

	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/apply"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/raftdv/etcdhook"
	dvhooks "github.com/raftdv/dv/raftdv/etcdhook/hooks"
)

// A dvRequest is a request that the server is about to propose.
type dvRequest struct {
	server  *EtcdServer
	decoded *pb.InternalRaftRequest
}

// propose proposes the request, whose encoding is data.
func (r dvRequest) propose(ctx context.Context, data []byte) error {
	return r.server.r.dv.Propose(ctx, r.server.r.Node, r.decoded, data)
}

// dvProposeConfChange proposes a member change.
//
// A change of the voters is never proposed twice, because another change may have been committed since
// etcd checked that it preserves the quorum. If it is lost, the waiting request fails at once.
func (s *EtcdServer) dvProposeConfChange(ctx context.Context, change raftpb.ConfChangeI) error {
	var lost func(error)
	cc, _ := change.AsV1() // etcd proposes only v1 changes.
	if s.dvChangesVoters(cc) {
		id := cc.GetId()
		lost = func(err error) { s.dvFailConfChange(id, err) }
	}
	return s.r.dv.ProposeConfChange(ctx, s.r.Node, change, lost)
}

// dvChangesVoters reports whether cc adds, promotes or removes a voter.
func (s *EtcdServer) dvChangesVoters(cc *raftpb.ConfChange) bool {
	if cc.GetType() == raftpb.ConfChangeRemoveNode {
		// A member that is unknown here may be a voter whose addition is not applied yet.
		member := s.cluster.Member(types.ID(cc.GetNodeId()))
		return member == nil || !member.IsLearner
	}
	return cc.GetType() == raftpb.ConfChangeAddNode
}

// dvFailConfChange fails the request that waits for the member change with the given request ID.
func (s *EtcdServer) dvFailConfChange(id uint64, err error) {
	// The request may have timed out already.
	if !s.w.IsRegistered(id) {
		return
	}
	s.Logger().Warn("a change of the voters was lost; it was not applied, even if etcd's next log message says so")
	s.DVFailRequest(id, raftpb.EntryConfChange, err)
}

// DVFailRequest answers the request with the given ID with err, if it still waits for its entry. typ is
// the type of the entry that was proposed.
func (s *EtcdServer) DVFailRequest(id uint64, typ raftpb.EntryType, err error) {
	if typ == raftpb.EntryNormal {
		s.w.Trigger(id, &apply.Result{Err: err})
		return
	}

	// The request would also wait for raft to advance past the change, which may never happen.
	advanced := make(chan struct{})
	close(advanced)
	s.w.Trigger(id, &confChangeResponse{raftAdvanceC: advanced, err: err})
}

// dvPublish announces this member's name and client URLs.
func (s *EtcdServer) dvPublish(ctx context.Context, r *pb.InternalRaftRequest) (proto.Message, error) {
	return s.raftRequest(etcdhook.Retryable(ctx), r)
}

// DVRequiredLeader returns the leader, for a request that requires one.
func (s *EtcdServer) DVRequiredLeader() types.ID { return dvhooks.RequiredLeader(s) }
