package claim

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
)

// A LockServer is etcd's lock service with another Lock.
type LockServer struct {
	v3lockpb.LockServer
	// Client is the client with which etcd's service reaches the server.
	Client *clientv3.Client
}

// Lock waits until the request's lease holds the lock.
func (s LockServer) Lock(ctx context.Context, req *v3lockpb.LockRequest) (*v3lockpb.LockResponse, error) {
	c, err := newClaim(ctx, s.Client, req.Name, req.Lease)
	if err != nil {
		return nil, err
	}

	header, err := c.lock(ctx)
	if err != nil {
		return nil, err
	}
	return &v3lockpb.LockResponse{Header: header, Key: []byte(c.key)}, nil
}

// An ElectionServer is etcd's election service with another Campaign.
type ElectionServer struct {
	v3electionpb.ElectionServer
	// Client is the client with which etcd's service reaches the server.
	Client *clientv3.Client
}

// Campaign waits until the request's lease has won the election.
func (s ElectionServer) Campaign(
	ctx context.Context, req *v3electionpb.CampaignRequest,
) (*v3electionpb.CampaignResponse, error) {
	c, err := newClaim(ctx, s.Client, req.Name, req.Lease)
	if err != nil {
		return nil, err
	}

	if err := c.campaign(ctx, string(req.Value)); err != nil {
		return nil, err
	}

	leader := &v3electionpb.LeaderKey{Name: req.Name, Key: []byte(c.key), Rev: c.created, Lease: int64(c.lease)}
	return &v3electionpb.CampaignResponse{Header: c.written, Leader: leader}, nil
}
