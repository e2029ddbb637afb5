package forward

import (
	"context"
	"errors"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/raftdv/dv/internal/base/chans"
)

// maxLeaderlessChecks is how many checks in a row must find no leader before streams are ended. It equals etcd's
// own limit.
const maxLeaderlessChecks = 3

// RequiresLeader reports whether the client of a call wants an error if its member has no leader.
func RequiresLeader(ctx context.Context) bool {
	values := metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataRequireLeaderKey)
	return len(values) > 0 && values[0] == rpctypes.MetadataHasLeader
}

// A KeepAliveGate refuses and ends the keep-alive streams that require a leader, as all those of clientv3 do, while
// a [Tracker] knows none.
//
// etcd does the same for all streams while the raft loop has published no leader. That is right for watches, which
// get no events while that loop waits for the disk, but renewals can be forwarded without it.
type KeepAliveGate struct {
	tracker     *Tracker
	awaitLeader func()

	mu   sync.Mutex      // guards the fields below
	open context.Context // canceled when the streams that are open now must end
	end  context.CancelFunc
}

// NewKeepAliveGate returns a gate, whose Run method the caller must call. Before a stream is refused, awaitLeader may
// wait briefly for an election.
func NewKeepAliveGate(t *Tracker, awaitLeader func()) *KeepAliveGate {
	g := &KeepAliveGate{tracker: t, awaitLeader: awaitLeader}
	g.open, g.end = context.WithCancel(context.Background())
	return g
}

// Run looks for a leader once per election timeout, until stop is closed.
func (g *KeepAliveGate) Run(stop <-chan struct{}) {
	leaderless := 0
	for chans.AwaitUnless(stop, time.After(g.tracker.electionTimeout)) {
		if g.hasLeader() {
			leaderless = 0
			continue
		}

		leaderless++
		if leaderless >= maxLeaderlessChecks {
			g.endStreams()
		}
	}
}

func (g *KeepAliveGate) hasLeader() bool { return g.tracker.Leader() != 0 }

func (g *KeepAliveGate) endStreams() {
	g.mu.Lock()
	defer g.mu.Unlock()

	g.end()
	g.open, g.end = context.WithCancel(context.Background())
}

// Intercept returns an interceptor that must be used in place of stock, which is etcd's own.
func (g *KeepAliveGate) Intercept(stock grpc.StreamServerInterceptor) grpc.StreamServerInterceptor {
	return func(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
		ctx := stream.Context()
		if info.FullMethod != pb.Lease_LeaseKeepAlive_FullMethodName || !RequiresLeader(ctx) {
			return stock(srv, stream, info, handler)
		}

		// etcd makes all its other checks, on a stream without the requirement.
		md, _ := metadata.FromIncomingContext(ctx)
		md.Delete(rpctypes.MetadataRequireLeaderKey)
		undemanding := contextStream{ServerStream: stream, ctx: metadata.NewIncomingContext(ctx, md)}
		return stock(srv, undemanding, info, func(any, grpc.ServerStream) error { return g.serve(srv, stream, handler) })
	}
}

// serve calls handler, with a stream that ends when the leader has been lost.
func (g *KeepAliveGate) serve(srv any, stream grpc.ServerStream, handler grpc.StreamHandler) error {
	if !g.hasLeader() {
		g.awaitLeader()
		if !g.hasLeader() {
			return rpctypes.ErrGRPCNoLeader
		}
	}

	ctx, cancel := context.WithCancelCause(stream.Context())
	defer cancel(nil)

	g.mu.Lock()
	stop := context.AfterFunc(g.open, func() { cancel(rpctypes.ErrGRPCNoLeader) })
	g.mu.Unlock()
	defer stop()

	err := handler(srv, contextStream{ServerStream: stream, ctx: ctx})
	if errors.Is(context.Cause(ctx), rpctypes.ErrGRPCNoLeader) {
		return rpctypes.ErrGRPCNoLeader
	}
	return err
}

// A contextStream is a stream with another context.
type contextStream struct {
	grpc.ServerStream
	ctx context.Context
}

func (s contextStream) Context() context.Context { return s.ctx }
