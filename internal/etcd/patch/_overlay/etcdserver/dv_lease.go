package etcdserver

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/lease"
)

// dvMayRenew reports whether this member may renew a lease as the leader. It skips etcd's own
// leadership check, which may wait for the disk, if the lessor will have a majority confirm the
// leadership anyway.
func (s *EtcdServer) dvMayRenew() bool {
	return s.r.dv.ConfirmsRenewals() || s.ensureLeadership()
}

// dvMayCheckpoint reports whether this member may propose a lease checkpoint.
func (s *EtcdServer) dvMayCheckpoint() bool {
	return s.ensureLeadership() && s.r.dv.MayCheckpoint(s.ctx)
}

// dvRevokeExpired revokes a lease that this member found to have expired.
func (s *EtcdServer) dvRevokeExpired(ctx context.Context, r *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error) {
	ctx, err := s.r.dv.BeginExpiry(ctx, s.r.Node, lease.LeaseID(r.ID))
	if err != nil {
		return nil, err
	}
	return s.LeaseRevoke(ctx, r)
}

// dvLeaseTimeToLive answers a client's request for the time to live of a lease.
func (s *EtcdServer) dvLeaseTimeToLive(
	ctx context.Context, r *pb.LeaseTimeToLiveRequest,
) (*pb.LeaseTimeToLiveResponse, error) {
	return s.r.dv.TimeToLive(ctx, r, s.leaseTimeToLive)
}

// DVPermitRenewal checks that the client that ctx identifies may renew a lease, even during a defragmentation.
func (s *EtcdServer) DVPermitRenewal(ctx context.Context, id lease.LeaseID) error {
	return s.r.dv.PermitRenewal(ctx, id, &s.bemu, s.checkLeaseRenew)
}

// DVRevision returns the current revision, even during a defragmentation.
func (s *EtcdServer) DVRevision() int64 { return s.KV().DVRevision() }

// DVHoldDatabase waits until the database is not being defragmented, and keeps it so until release is
// called. It also waits for a commit that is in progress.
func (s *EtcdServer) DVHoldDatabase() (release func()) {
	s.bemu.RLock()

	// A commit holds this lock until the disk has responded.
	tx := s.be.ReadTx()
	tx.RLock()
	tx.RUnlock()

	return s.bemu.RUnlock
}
