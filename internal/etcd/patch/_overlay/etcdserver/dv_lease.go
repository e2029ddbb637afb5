package etcdserver

import (
	"context"
	"net/http"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/storage/mvcc"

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
	ctx, err := etcdhook.AsLeader(ctx, s.r.Node)
	if err != nil {
		return nil, err
	}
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
	return s.DVLessor().Handler(l, applied)
}

// DVRenewBatch renews a prefix of the leases for the client that ctx identifies.
func (s *EtcdServer) DVRenewBatch(ctx context.Context, ids []lease.LeaseID) ([]int64, error) {
	batch := etcdhook.Batch{IDs: ids, Permit: s.checkLeaseRenew, Peers: s.peerRt}
	if leader := s.cluster.Member(s.Leader()); leader != nil {
		batch.LeaderURLs = leader.PeerURLs
	}
	return s.DVLessor().RenewBatch(ctx, batch)
}

// DVRevision returns the current revision, even during a defragmentation.
func (s *EtcdServer) DVRevision() int64 { return mvcc.DVRevision(s.KV()) }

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
