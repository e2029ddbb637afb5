package etcdserver

import (
	"context"
	"net/http"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/lease/leasehttp"

	"github.com/raftdv/dv/raftdv/etcdhook"
)

// DVLessor returns the wrapper around this server's lessor.
func (s *EtcdServer) DVLessor() *etcdhook.Lessor { return &s.r.dvLessor }

// dvMayRenew reports whether this member may renew a lease as the leader. It skips etcd's own
// leadership check, which may wait for the disk, if the lessor will have a majority confirm the
// leadership anyway.
func (s *EtcdServer) dvMayRenew() bool {
	return s.DVLessor().Confirms() || s.ensureLeadership()
}

// dvMayCheckpoint reports whether this member may propose a lease checkpoint.
func (s *EtcdServer) dvMayCheckpoint() bool {
	return s.ensureLeadership() && s.DVLessor().MayPropose(s.ctx) == nil
}

// dvRevokeExpired revokes a lease that this member found to have expired.
func (s *EtcdServer) dvRevokeExpired(ctx context.Context, r *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error) {
	if err := s.DVLessor().MayExpire(ctx, lease.LeaseID(r.ID)); err != nil {
		return nil, err
	}
	return s.LeaseRevoke(ctx, r)
}

// dvLeaseTimeToLive answers a client's request for the time to live of a lease.
func (s *EtcdServer) dvLeaseTimeToLive(ctx context.Context, r *pb.LeaseTimeToLiveRequest) (resp *pb.LeaseTimeToLiveResponse, err error) {
	err = etcdhook.RetryRead(ctx, s.r.transport, func() error {
		resp, err = s.DVLessor().TimeToLive(ctx, r, s.leaseTimeToLive)
		return err
	})
	return resp, err
}

// dvLeaseHandler returns the handler for the lease requests that other members forward.
func (s *EtcdServer) dvLeaseHandler(l lease.Lessor, applied func() <-chan struct{}) http.Handler {
	if s.r.dvPipeline != nil {
		// etcd lets a forwarded request wait until everything that is committed has been applied.
		// With the pipeline, that can take a whole sync for each of a stream's renewals. The wrapper
		// around the lessor already waits for the entries that concern the lease.
		done := make(chan struct{})
		close(done)
		renewals := leasehttp.NewHandler(l, func() <-chan struct{} { return done })
		others := s.DVLessor().Handler(leasehttp.NewHandler(l, applied))
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == leasehttp.LeasePrefix {
				renewals.ServeHTTP(w, r)
			} else {
				others.ServeHTTP(w, r)
			}
		})
	}
	return s.DVLessor().Handler(leasehttp.NewHandler(l, applied))
}
