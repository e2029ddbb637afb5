package hooks

import (
	"context"
	"errors"
	"net/http"
	"sync"

	"go.uber.org/zap"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/etcd/forward"
	"github.com/raftdv/dv/internal/etcd/inherit"
	"github.com/raftdv/dv/internal/etcd/leaderterm"
	"github.com/raftdv/dv/internal/etcd/leases"
	"github.com/raftdv/dv/internal/etcd/redirect"
	"github.com/raftdv/dv/internal/etcd/retry"
)

// WrapLessor returns the lessor that s must use in place of etcd's own. See
// docs/design/requests.md#leases.
func (m *Member) WrapLessor(lessor lease.Lessor, s Server) lease.Lessor {
	return m.lessor.Wrap(lessor, s)
}

// createInheritance lets the lessor pass the remaining times of leases from one leader to the next.
func (m *Member) createInheritance() {
	if !m.settings.LeaseInheritance {
		return
	}

	m.inheritance = m.lessor.Inherit(inherit.Config{
		ElectionTimeout: m.cfg.ElectionTimeout(),
		RequestTimeout:  m.cfg.ReqTimeout(),
		Peers:           m.transport.RoundTripper(noFallback{}),
		PeerURLs:        m.peerURLs,
		Interruption:    m.transport.Interruption,
		Logger:          m.cfg.Logger.With(zap.Stringer("local-member-id", m.server.MemberID())),
	})
}

// peerURLs returns the peer URLs of a member, or nil if the cluster has no such member.
func (m *Member) peerURLs(id types.ID) []string {
	if member := m.server.Cluster().Member(id); member != nil {
		return member.PeerURLs
	}
	return nil
}

// noFallback fails the requests that the transport cannot carry. A peer's listener does not serve the expiries of
// leases, because it does not know which member is asking.
type noFallback struct{}

func (noFallback) RoundTrip(*http.Request) (*http.Response, error) {
	return nil, errors.New("no fabric reaches the member")
}

// Appending is called by the raft loop before it writes or sends entries. If they change leases or
// members, it blocks while an earlier leader may still be confirmed.
func (m *Member) Appending(entries []*raftpb.Entry) { m.lessor.Appending(entries) }

// ConfirmsRenewals reports whether the lessor has a majority confirm the leader before a renewal. If
// not, the server must run etcd's own leadership check.
func (m *Member) ConfirmsRenewals() bool { return m.lessor.ChecksLeadership() }

// TakeLeaseProbes removes the responses to the lessor's own reads from rd. The raft loop calls it before etcd sees
// the read states.
func (m *Member) TakeLeaseProbes(rd *raft.Ready) { m.lessor.TakeProbes(rd) }

// PermitRenewal checks that the client that ctx identifies may renew a lease. The server holds database exclusively
// while it defragments. stock is etcd's own implementation, which waits for that.
func (m *Member) PermitRenewal(
	ctx context.Context, id lease.LeaseID, database *sync.RWMutex, stock func(context.Context, lease.LeaseID) error,
) error {
	if m.isZero() {
		return stock(ctx, id)
	}
	return m.lessor.PermitRenewal(ctx, id, database)
}

// MayCheckpoint reports whether this member is confirmed as the leader, and may thus propose a lease
// checkpoint.
func (m *Member) MayCheckpoint(ctx context.Context) bool { return m.lessor.MayCheckpoint(ctx) == nil }

// BeginExpiry checks that this member may revoke a lease that it found to have expired. The revocation
// must be proposed with the returned context, which restricts it to the term in which node now leads.
func (m *Member) BeginExpiry(ctx context.Context, node raft.Node, id lease.LeaseID) (context.Context, error) {
	// The term is fixed first, so that the check below belongs to it.
	ctx, err := leaderterm.AsLeader(ctx, node)
	if err != nil {
		return nil, err
	}
	return ctx, m.lessor.MayExpire(ctx, id)
}

// TimeToLive serves a client's LeaseTimeToLive request. answer is etcd's own implementation.
func (m *Member) TimeToLive(
	ctx context.Context, r *pb.LeaseTimeToLiveRequest,
	answer func(context.Context, *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error),
) (*pb.LeaseTimeToLiveResponse, error) {
	if m.isZero() {
		return answer(ctx, r)
	}

	var resp *pb.LeaseTimeToLiveResponse
	err := retry.Read(ctx, m.transport, func() (err error) {
		resp, err = m.lessor.TimeToLive(ctx, r, answer)
		return err
	})
	return resp, err
}

// LeaseHandler replaces leasehttp.NewHandler, which serves the lease requests that other members forward.
func (m *Member) LeaseHandler(lessor lease.Lessor, applied func() <-chan struct{}) http.Handler {
	return m.lessor.Handler(lessor, applied)
}

// AwaitFloor waits for at most one second until the server has applied every entry that followers
// may have committed early. The server calls it before it takes a snapshot or a hash for a client.
func (m *Member) AwaitFloor(ctx context.Context) {
	if !m.lessor.AwaitFloor(ctx) && ctx.Err() == nil {
		m.cfg.Logger.Warn("a snapshot or hash may lack writes that a client has read at a follower, because this " +
			"member could not commit and apply them in time; if another member answers, ask that one")
	}
}

// A KeepAliveStream is a client's stream whose renewals are served in batches. For each request, one
// goroutine must call Recv, Revision and LeaseRenew, in that order.
type KeepAliveStream interface {
	pb.Lease_LeaseKeepAliveServer
	// Revision returns the revision for the response to the current request.
	Revision() int64
	// LeaseRenew returns the result of the current request.
	LeaseRenew(context.Context, lease.LeaseID) (int64, error)
}

// BatchRenewals begins to read the requests of stream. The reading ends with the stream.
//
// A leader that no majority confirms fails a renewal of clientv3 after an election timeout, because clientv3
// would otherwise not move to another member. The renewals of other clients wait as long as in stock etcd.
func (m *Member) BatchRenewals(stream pb.Lease_LeaseKeepAliveServer) KeepAliveStream {
	var r leases.Renewer = m.newRenewer()
	isClientv3 := redirect.IsClientv3(stream.Context())
	if !isClientv3 {
		r = leases.PatientRenewer{Renewer: r, Timeout: m.cfg.ReqTimeout()}
	}

	// clientv3's KeepAlive matches responses to requests by their IDs, and always requires a leader. A program can
	// also open a stream of its own on clientv3's connection.
	order := leases.RequestOrder
	if isClientv3 && forward.RequiresLeader(stream.Context()) {
		order = leases.AnyOrder
	}
	return leases.NewKeepAliveStream(stream, r, order, m.cfg.ReqTimeout())
}

// A renewer implements leases.Renewer.
type renewer struct {
	Server
	member *Member
	batch  leases.Batch // without IDs
}

func (m *Member) newRenewer() renewer {
	batch := leases.Batch{
		Permit:     m.server.DVPermitRenewal,
		LeaderURLs: func() []string { return m.peerURLs(m.tracker.Leader()) },
		Peers:      m.peers,
	}
	return renewer{Server: m.server, member: m, batch: batch}
}

// PrefersBatches is true at the leader. A batch does not wait for the apply loop there, and so saves the goroutine on
// which etcd's own renewal would have to run. Only etcd's own is traced.
func (r renewer) PrefersBatches() bool {
	return r.Leader() == r.MemberID() && !r.member.cfg.EnableDistributedTracing
}

func (r renewer) RenewBatch(ctx context.Context, ids []lease.LeaseID) ([]int64, error) {
	batch := r.batch
	batch.IDs = ids
	return r.member.lessor.RenewBatch(ctx, batch)
}
