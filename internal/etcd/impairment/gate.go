package impairment

import (
	"context"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	grpcstatus "google.golang.org/grpc/status"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"go.etcd.io/etcd/server/v3/etcdserver/txn"

	"github.com/raftdv/dv/raftdv/status"
)

// refusalHold delays the refusal of a stream, which clientv3 may reopen without a pause. It also delays
// every refusal of a member that is cut off. The other members may be no better off then, and clientv3
// would use up its 100 attempts within two seconds of a short partition.
const refusalHold = 50 * time.Millisecond

// errTryElsewhere has the only message after which clientv3 repeats a write or a transaction. It must be
// returned only for a request that has had no effect.
var errTryElsewhere = grpcstatus.Error(codes.Unavailable, "there is no connection available")

// A phase is a period in which a member either serves clients or refuses them for one cause.
type phase struct {
	cause status.Cause // empty while the member serves
	ended context.Context
	end   context.CancelFunc
}

// explain returns the status of a stream that is refused or ended.
func (p *phase) explain() error {
	return grpcstatus.Errorf(codes.Unavailable, "raftdv: this member is draining (%s): use another member", p.cause)
}

// A gate admits or refuses the calls of clients.
type gate struct {
	phase atomic.Pointer[phase]
	// writes counts the writes that were admitted and have not returned.
	writes atomic.Int64
}

// set makes the gate refuse calls for the given cause, or admit them if it is empty. Only one goroutine
// may call it.
func (g *gate) set(cause status.Cause) {
	old := g.phase.Load()
	if old != nil && old.cause == cause {
		return
	}

	ended, end := context.WithCancel(context.Background())
	g.phase.Store(&phase{cause: cause, ended: ended, end: end})
	if old != nil {
		old.end()
	}
}

func (g *gate) closed() bool { return g.phase.Load().cause != "" }

// admit returns the phase that decides on a call. A call that is held is admitted if the member recovers.
func (g *gate) admit(ctx context.Context, isStream bool) *phase {
	p := g.phase.Load()
	if p.cause == "" || (!isStream && p.cause != status.CutOff) {
		return p
	}

	select {
	case <-time.After(refusalHold):
	case <-p.ended.Done():
	case <-ctx.Done():
	}
	return g.phase.Load()
}

// ServerOptions returns the interceptors that send clients to another member while this one drains, or
// nil without Config.Refuse. They must precede etcd's own.
func (s *Supervisor) ServerOptions() []grpc.ServerOption {
	if !s.cfg.Refuse {
		return nil
	}
	return []grpc.ServerOption{
		grpc.ChainUnaryInterceptor(s.gate.serveUnary),
		grpc.ChainStreamInterceptor(s.gate.serveStream),
	}
}

// isClientv3 reports whether a call comes from etcd's Go client. Others would not repeat it.
func isClientv3(ctx context.Context) bool {
	return metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataClientAPIVersionKey) != nil
}

// A requestKind says when a request may be refused.
type requestKind int

const (
	// exempt requests need no other member, or are needed to repair this one.
	exempt requestKind = iota
	// A read has no effect, so it may be refused even after it has begun.
	read
	// A login is like a read, because a token that nobody receives does no harm. It is served if the member
	// can, because operators need it. Otherwise it would block the stream that clientv3 is about to reopen.
	login
	// A write may be refused only before etcd sees it.
	write
	// A wait is a write that then blocks for as long as another client holds a lock.
	wait
)

func kindOf(req any) requestKind {
	switch req := req.(type) {
	case *pb.RangeRequest:
		if req.GetSerializable() {
			return exempt
		}
		return read

	case *pb.TxnRequest:
		switch {
		case !txn.IsTxnReadonly(req):
			return write
		case txn.IsTxnSerializable(req):
			return exempt
		}
		return read

	case *pb.AuthenticateRequest:
		return login
	case *pb.LeaseTimeToLiveRequest, *pb.LeaseLeasesRequest, *v3electionpb.LeaderRequest:
		return read
	case *pb.PutRequest, *pb.DeleteRangeRequest, *pb.CompactionRequest, *pb.LeaseGrantRequest, *pb.LeaseRevokeRequest,
		*v3lockpb.UnlockRequest, *v3electionpb.ProclaimRequest, *v3electionpb.ResignRequest:
		return write
	case *v3lockpb.LockRequest, *v3electionpb.CampaignRequest:
		return wait
	}
	return exempt
}

func (g *gate) serveUnary(ctx context.Context, req any, _ *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	kind := kindOf(req)
	if kind == exempt || !isClientv3(ctx) {
		return handler(ctx, req)
	}

	p := g.admit(ctx, false)
	canLogIn := p.cause == status.DiskSlow || p.cause == status.DamagedData
	if kind == login && canLogIn {
		return handler(ctx, req)
	}
	if p.cause != "" {
		return nil, errTryElsewhere
	}

	switch kind {
	case read, login:
		return serveRead(ctx, p, req, handler)
	case write:
		// The gate is checked again, so that whoever has closed it sees every write that it admitted.
		g.writes.Add(1)
		defer g.writes.Add(-1)
		if g.closed() {
			return nil, errTryElsewhere
		}
	}
	return handler(ctx, req)
}

// serveRead cancels and refuses a read if the phase in which it was admitted ends.
func serveRead(ctx context.Context, p *phase, req any, handler grpc.UnaryHandler) (any, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	keep := context.AfterFunc(p.ended, cancel)

	resp, err := handler(ctx, req)
	if interrupted := !keep(); interrupted && err != nil {
		return nil, errTryElsewhere
	}
	return resp, err
}

func (g *gate) serveStream(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	// clientv3 resumes these streams at another member when they end. It would not repeat any other.
	resumable := info.FullMethod == pb.Watch_Watch_FullMethodName ||
		info.FullMethod == pb.Lease_LeaseKeepAlive_FullMethodName
	if !resumable || !isClientv3(ss.Context()) {
		return handler(srv, ss)
	}

	p := g.admit(ss.Context(), true)
	if p.cause != "" {
		return p.explain()
	}

	// The handler is not awaited, because it may be blocked on the lock of a database that hangs. gRPC
	// cancels its context and fails its calls once this function has returned.
	done := make(chan error, 1)
	go func() { done <- handler(srv, ss) }()

	select {
	case err := <-done:
		return err
	case <-p.ended.Done():
		return g.phase.Load().explain()
	}
}
