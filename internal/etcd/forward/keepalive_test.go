package forward

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

const keepAlive = pb.Lease_LeaseKeepAlive_FullMethodName

// leaderless is etcd's interceptor at a member whose raft loop has published no leader.
func leaderless(srv any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	if RequiresLeader(stream.Context()) {
		return rpctypes.ErrGRPCNoLeader
	}
	return handler(srv, stream)
}

// openStream opens a stream that is served until it is canceled. The channel receives its error.
func openStream(ctx context.Context, g *KeepAliveGate, method string, requiresLeader bool) <-chan error {
	if requiresLeader {
		ctx = metadata.NewIncomingContext(ctx, metadata.Pairs(rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader))
	}
	serve := func(_ any, stream grpc.ServerStream) error {
		<-stream.Context().Done()
		return stream.Context().Err()
	}

	ended := make(chan error, 1)
	go func() {
		ended <- g.Intercept(leaderless)(nil, contextStream{ctx: ctx}, &grpc.StreamServerInfo{FullMethod: method}, serve)
	}()
	synctest.Wait()
	return ended
}

func expectEnd(t *testing.T, what string, ended <-chan error, want error) {
	t.Helper()
	var err error
	select {
	case err = <-ended:
	default:
	}
	if !errors.Is(err, want) {
		t.Errorf("%s: got %v, want %v", what, err, want)
	}
}

func TestKeepAliveStreamThatRequiresLeaderLastsWhileOneIsHeard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		tracker := NewTracker(electionTimeout, func() bool { return true })
		gate := NewKeepAliveGate(tracker, func() {})
		go gate.Run(ctx.Done())

		// The second round shows that the gate opens again.
		for range 2 {
			expectEnd(t, "a new stream without a leader", openStream(ctx, gate, keepAlive, true), rpctypes.ErrGRPCNoLeader)

			heartbeat(2, 6)(tracker)
			demanding := openStream(ctx, gate, keepAlive, true)
			undemanding := openStream(ctx, gate, keepAlive, false)
			expectEnd(t, "a watch", openStream(ctx, gate, pb.Watch_Watch_FullMethodName, true), rpctypes.ErrGRPCNoLeader)

			for range 100 {
				time.Sleep(electionTimeout / 10)
				heartbeat(2, 6)(tracker)
			}
			time.Sleep((maxLeaderlessChecks - 1) * electionTimeout)
			expectEnd(t, "after a short silence", demanding, nil)

			time.Sleep(2 * electionTimeout)
			synctest.Wait()
			expectEnd(t, "after a long silence", demanding, rpctypes.ErrGRPCNoLeader)
			expectEnd(t, "a stream without the requirement", undemanding, nil)
		}
	})
}

func TestNewKeepAliveStreamWaitsForAnElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tracker := NewTracker(electionTimeout, func() bool { return true })
		gate := NewKeepAliveGate(tracker, func() { heartbeat(2, 6)(tracker) })
		expectEnd(t, "the stream", openStream(t.Context(), gate, keepAlive, true), nil)
	})
}
