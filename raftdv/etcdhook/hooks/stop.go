package hooks

import (
	"context"

	"google.golang.org/grpc"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/internal/etcd/passwords"
	"github.com/raftdv/dv/internal/etcd/proposal"
	"github.com/raftdv/dv/internal/etcd/redirect"
	"github.com/raftdv/dv/internal/etcd/shutdown"
	"github.com/raftdv/dv/internal/etcd/transfer"
)

// AnnounceStop tells operators that the member has begun to shut down, although it still replicates.
func (m *Member) AnnounceStop() {
	if !m.isZero() {
		m.transport.AnnounceStop()
	}
}

// HandOver transfers leadership to another of the voters if this member leads. stock is etcd's own
// implementation.
//
// The server calls HandOver before it drains its clients, and again afterwards, because the member may
// have been elected in between. After one failure it does nothing, so a shutdown waits no longer for a
// dead successor than etcd's own does.
func (m *Member) HandOver(ctx context.Context, voters func() []types.ID, stock func() error) error {
	if m.handOverFailed.Load() {
		return nil
	}

	leads := !m.isZero() && m.server.Leader() == m.server.MemberID()
	if !leads || len(voters()) < 2 {
		return stock() // etcd logs why no transfer is needed.
	}

	ctx, cancel := context.WithTimeout(ctx, m.cfg.ReqTimeout())
	defer cancel()

	handOver := shutdown.HandOver{
		Self:       m.server.MemberID(),
		Voters:     voters(),
		Transport:  m.transport,
		RaftStatus: new(m.node.Status()),
		Leader:     m.server.Leader,
		MoveLeader: m.server.MoveLeader,
	}
	err := handOver.Run(transfer.ForShutdown(ctx))
	m.handOverFailed.Store(err != nil)
	return err
}

// CallOptions returns the interceptors that send clients elsewhere if the member stops, drains or has
// wrong data, that limit password hashing, that repeat a write after a brief backlog, and that give a
// refused request its status code. They must precede etcd's own.
func (m *Member) CallOptions() []grpc.ServerOption {
	i := redirect.Interceptor{
		Shutdown: &m.shutdown,
		Drain:    m.drain,
		Fitness:  m.fitness(),
		Pacer:    new(redirect.Pacer),
		Store:    m.server.KV,
	}
	serve := m.backlog.Intercept(m.transport, i.Unary)
	unary := func(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
		if passwords.Hashes(req) {
			handler = passwords.Serve(m.server, handler)
		}

		resp, err := serve(ctx, req, info, handler)
		grpcWarnings.CallEnded(ctx)
		return resp, proposal.RestoreCode(err)
	}
	stream := func(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
		defer grpcWarnings.StreamEnded()
		return i.Stream(srv, ss, info, handler)
	}
	return []grpc.ServerOption{grpc.ChainUnaryInterceptor(unary), grpc.ChainStreamInterceptor(stream)}
}

// Drain waits for the running requests of clients, or until ctx is done, and then ends the streams that
// would stay open. The caller must have told the gRPC servers to stop accepting requests.
func (m *Member) Drain(ctx context.Context) { m.shutdown.End(ctx) }

// FinishDrain must be called before the server closes its store, which a drain reads.
func (m *Member) FinishDrain() { m.shutdown.Close() }
