package redirect

import (
	"context"
	"errors"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
)

// errUnconfirmed ends a stream of clientv3's renewals at a leader that reaches no majority. Its message must
// not be one of etcd's, because KeepAliveOnce returns those to its caller instead of trying another member.
var errUnconfirmed = status.Error(codes.Unavailable,
	"raftdv: no majority confirms that this member leads, so it cannot renew leases: use another member")

// An Interceptor intercepts the calls of a member's clients. It must precede etcd's own interceptors,
// whose contexts carry errors that a derived context would lose.
type Interceptor struct {
	Shutdown *Shutdown
	// Drain is nil unless draining is on.
	Drain *Drain
	// Fitness is nil if the data check is off.
	Fitness Fitness
	// Pacer must be set if Fitness is.
	Pacer *Pacer
	// Store returns the member's key-value store.
	Store func() mvcc.WatchableKV
}

// Unary is a grpc.UnaryServerInterceptor.
//
// It keeps the frames above the handler few and small. With a client certificate, etcd's own frames nearly fill
// a stack of 8 KiB, and growing that for every write costs an overloaded member 7 % of its CPU time.
func (i Interceptor) Unary(
	ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler,
) (any, error) {
	if i.Fitness != nil && i.Fitness.Unfit() {
		if err := refuseUnfit(ctx, req); err != nil {
			return nil, err
		}
	}
	if i.Drain != nil {
		handler = i.Drain.wrap(handler)
	}

	// A call that waits for a lock may never finish, so a shutdown must not wait for it.
	if lock, ok := req.(lockRequest); ok && kindOf(req) == wait {
		if i.Fitness != nil {
			handler = endWhenUnfit(i.Fitness, handler)
		}
		return i.Shutdown.serveLock(ctx, lock, handler, i.Store)
	}

	requests := i.Shutdown.begin()
	defer requests.Done()
	resp, err := handler(ctx, req)
	return resp, redirectIfWrongData(ctx, info.FullMethod, err)
}

// Stream is a grpc.StreamServerInterceptor.
func (i Interceptor) Stream(
	srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler,
) error {
	if i.Fitness != nil {
		switch info.FullMethod {
		case v3electionpb.Election_Observe_FullMethodName:
			handler = endStreamWhenUnfit(i.Fitness, handler)
		case pb.KV_RangeStream_FullMethodName:
			return serveRangeStream(i.Fitness, srv, ss, handler)
		case pb.Watch_Watch_FullMethodName:
			// This precedes the drain, whose refusals cause logins too.
			if i.Fitness.Unfit() && logsIn(ss.Context()) {
				refuse := func(_ any, ss grpc.ServerStream) error { return i.Pacer.refuse(i.Fitness, ss) }
				return i.Shutdown.serveStream(srv, ss, info, refuse)
			}
		}
	}

	switch streamKinds[info.FullMethod] {
	case resumable:
		serve := func(srv any, ss grpc.ServerStream) error { return i.Drain.serveStream(srv, ss, handler) }
		return redirectIfUnconfirmed(info.FullMethod, i.Shutdown.serveStream(srv, ss, info, serve))
	case finite:
		return redirectIfWrongData(ss.Context(), info.FullMethod, handler(srv, ss))
	}
	return i.Shutdown.serveStream(srv, ss, info, handler)
}

// redirectIfUnconfirmed replaces the error with which an unconfirmed leader fails a renewal.
func redirectIfUnconfirmed(method string, err error) error {
	if method == pb.Lease_LeaseKeepAlive_FullMethodName && errors.Is(err, rpctypes.ErrGRPCLeaderChanged) {
		return errUnconfirmed
	}
	return err
}
