package etcdserver

import (
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/server/v3/etcdserver/apply"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// dvCheckResult is called after each request has been applied. It replaces a result that may hold wrong data
// with an error. Only this member's waiting client sees a result, so the data stays as etcd has left it.
func (s *EtcdServer) dvCheckResult(result *apply.Result) {
	var response proto.Message
	if result != nil && result.Err == nil {
		response = result.Resp
	}
	if err := s.r.dv.CheckResponse(response); err != nil {
		result.Err = err
	}
}

// dvRefuseSnapshot reports whether the member withholds the snapshot that raft asks for with m. Raft then asks
// again after the follower's next heartbeat.
func (s *EtcdServer) dvRefuseSnapshot(m *raftpb.Message) bool {
	if s.r.dv.PermitPeerSnapshot(m.GetTo()) {
		return false
	}
	s.r.ReportSnapshot(m.GetTo(), raft.SnapshotFailure)
	return true
}
