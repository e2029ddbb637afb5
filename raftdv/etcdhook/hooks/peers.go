package hooks

import (
	"context"
	"net/http"

	"google.golang.org/grpc"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"

	"github.com/raftdv/dv/internal/etcd/forward"
)

// PeerRoundTripper returns the round tripper that the server uses in place of direct for HTTP
// requests to other members. The requests take the same route as raft's messages.
func (m *Member) PeerRoundTripper(direct http.RoundTripper) http.RoundTripper {
	m.peers = forward.RoundTripper(m.forwarder(), m.transport.RoundTripper(direct))
	return m.peers
}

// A forwarder is the server with the leader that a forward.Tracker knows.
type forwarder struct {
	Server
	tracker *forward.Tracker
}

func (m *Member) forwarder() forwarder { return forwarder{Server: m.server, tracker: m.tracker} }

func (f forwarder) Leader() types.ID               { return f.tracker.Leader() }
func (f forwarder) LeaderChanged() <-chan struct{} { return f.tracker.LeaderChanged() }

// StreamInterceptor returns the interceptor that a gRPC server must use in place of stock, which is etcd's own. It
// keeps a keep-alive stream that requires a leader open for as long as its renewals can be forwarded.
func (m *Member) StreamInterceptor(stock grpc.StreamServerInterceptor) grpc.StreamServerInterceptor {
	if m.isZero() {
		return stock
	}

	gate := forward.NewKeepAliveGate(m.tracker, func() { m.vacancy.Leader(m.forwarder(), m.transport) })
	m.server.GoAttach(func() { gate.Run(m.server.StoppingNotify()) })
	return gate.Intercept(stock)
}

// HandlePeerRequests makes h, etcd's handler for peers, also serve the HTTP requests that arrive over the
// transport. It returns the handler for the peer listeners.
func (m *Member) HandlePeerRequests(h http.Handler) http.Handler {
	listeners := m.twin.Handler(h)
	if m.inheritance != nil {
		h = m.inheritance.Handler(h)
	}
	m.transport.HandleRequests(h)
	return listeners
}

// WaitLeader returns the leader of s as soon as one is elected. wait is etcd's own implementation,
// which polls only once per election timeout.
func WaitLeader(
	ctx context.Context, s Server, wait func(context.Context) (*membership.Member, error),
) (*membership.Member, error) {
	if m := s.DVMember(); !m.isZero() {
		return forward.WaitLeader(ctx, m.forwarder(), wait)
	}
	return forward.WaitLeader(ctx, s, wait)
}

// ForwardPromotion calls attempt, which asks the leader to promote the learner id. If the attempt ends
// without a verdict, it looks up the outcome after read, which must make a linearizable read.
func ForwardPromotion(
	ctx context.Context, s Server, id types.ID,
	read func(context.Context) error, attempt func() ([]*membership.Member, error),
) ([]*membership.Member, error) {
	return forward.Promotion(ctx, s, id, read, attempt)
}
