package v3rpc

import (
	"context"

	"google.golang.org/grpc"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/etcd/server/v3/lease"

	dvhooks "github.com/raftdv/dv/raftdv/etcdhook/hooks"
)

// dvNewStreamInterceptor is newStreamInterceptor, except that the member decides whether a keep-alive stream has
// a leader.
func dvNewStreamInterceptor(s *etcdserver.EtcdServer) grpc.StreamServerInterceptor {
	return s.DVMember().StreamInterceptor(newStreamInterceptor(s))
}

// A dvLeaseServer is etcd's lease service with renewals in batches.
type dvLeaseServer struct {
	*LeaseServer
	member *dvhooks.Member
}

// LeaseKeepAlive runs etcd's own loop on a stream that renews leases in batches.
func (ls dvLeaseServer) LeaseKeepAlive(stream pb.Lease_LeaseKeepAliveServer) error {
	batches := ls.member.BatchRenewals(stream)

	// All streams share etcd's server, so this one gets a copy.
	server := *ls.LeaseServer
	server.le = dvBatchLessor{Lessor: ls.le, batches: batches}
	server.hdr.rev = batches.Revision
	return server.LeaseKeepAlive(batches)
}

// A dvBatchLessor takes the results of renewals from one stream's batches.
type dvBatchLessor struct {
	etcdserver.Lessor
	batches dvhooks.KeepAliveStream
}

func (l dvBatchLessor) LeaseRenew(ctx context.Context, id lease.LeaseID) (int64, error) {
	return l.batches.LeaseRenew(ctx, id)
}
