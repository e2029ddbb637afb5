package clusterbench

import (
	"context"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/task"
)

const (
	// forwardedShare divides the number of leases for the operations that a follower forwards, which are slow.
	forwardedShare = 10
	// renewalsInFlight is the number of renewals that a client with one stream sends before it reads the responses.
	renewalsInFlight = 500
)

// grantLeases grants leases whose IDs count from 1.
func (t *largeTurn) grantLeases(ctx context.Context) error {
	leases := pb.NewLeaseClient(t.atLeader().ActiveConnection())
	return shareWork(4*largeClients, t.size.leases(), func(i, _ int) error {
		return task.Retry(ctx, retryPause, func() error {
			_, err := leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: int64(i + 1), TTL: leaseSeconds})
			return unless(rpctypes.ErrLeaseExist, rpctypes.Error(err))
		})
	})
}

func (t *largeTurn) renewAtLeader(ctx context.Context) error {
	return t.renew(ctx, t.atLeader(), t.size.leases(), largeStreams, 1)
}

func (t *largeTurn) renewOnOneStream(ctx context.Context) error {
	return t.renew(ctx, t.atLeader(), t.size.leases(), 1, renewalsInFlight)
}

func (t *largeTurn) renewAtFollower(ctx context.Context) error {
	return t.renew(ctx, t.atFollower(), t.size.leases()/forwardedShare, largeStreams, 1)
}

// renew times the renewal of the first n leases. Each stream sends inFlight renewals at a time, which must divide n.
func (t *largeTurn) renew(ctx context.Context, cli *clientv3.Client, n, streams, inFlight int) error {
	open := make([]pb.Lease_LeaseKeepAliveClient, streams)
	for s := range open {
		stream, err := pb.NewLeaseClient(cli.ActiveConnection()).LeaseKeepAlive(ctx)
		if err != nil {
			return err
		}
		open[s] = stream
	}

	return t.timed(func() error {
		return shareWork(streams, n/inFlight, func(i, s int) error {
			return renewRange(open[s], int64(i*inFlight+1), int64((i+1)*inFlight))
		})
	})
}

// renewRange renews the leases from first to last, and checks that each gets its full TTL.
func renewRange(stream pb.Lease_LeaseKeepAliveClient, first, last int64) error {
	for id := first; id <= last; id++ {
		if err := stream.Send(&pb.LeaseKeepAliveRequest{ID: id}); err != nil {
			return err
		}
	}

	for id := first; id <= last; id++ {
		resp, err := stream.Recv()
		if err != nil {
			return err
		}
		if resp.ID != id || resp.TTL != leaseSeconds {
			return fmt.Errorf("%w: the renewal of lease %d got the response %v", errWrongWork, id, resp)
		}
	}
	return nil
}

func (t *largeTurn) readTTLs(ctx context.Context) error {
	return t.timed(func() error {
		return shareWork(largeClients, t.size.leases()/forwardedShare, func(i, _ int) error {
			resp, err := t.atAny(i).TimeToLive(ctx, clientv3.LeaseID(i+1))
			if err == nil && (resp.TTL <= 0 || resp.GrantedTTL != leaseSeconds) {
				return fmt.Errorf("%w: lease %d has %d of %d seconds left", errWrongWork, i+1, resp.TTL, resp.GrantedTTL)
			}
			return err
		})
	})
}

func (t *largeTurn) listLeases(ctx context.Context) error {
	return t.timed(func() error {
		resp, err := t.atLeader().Leases(ctx)
		if err != nil {
			return err
		}
		return wantCount("leases", len(resp.Leases), t.size.leases())
	})
}
