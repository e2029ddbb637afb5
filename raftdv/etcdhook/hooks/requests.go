package hooks

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"time"

	"google.golang.org/grpc"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/etcd/claim"
	"github.com/raftdv/dv/internal/etcd/guard"
	"github.com/raftdv/dv/internal/etcd/leaderterm"
	"github.com/raftdv/dv/internal/etcd/passwords"
	"github.com/raftdv/dv/internal/etcd/proposal"
	"github.com/raftdv/dv/internal/etcd/retry"
	"github.com/raftdv/dv/internal/transport"
)

// Retries reports whether requests that are lost in a change of leader are retried.
func (m *Member) Retries() bool { return !m.isZero() && m.transport.RetriesEnabled() }

// Propose replaces node.Propose for the request r, whose encoding is data. It refuses a request on which
// etcd is known to panic. A member that has just started or resumed first waits until it knows the leader.
func (m *Member) Propose(ctx context.Context, node raft.Node, r *pb.InternalRaftRequest, data []byte) error {
	if m.isZero() {
		return leaderterm.ProposeOnce(ctx, node, data)
	}

	passwords.BeforePropose(ctx)
	if err := proposal.CheckRequest(r); err != nil {
		return err
	}

	ctx, data, err := claim.BeforePropose(ctx, m.server, r, data)
	if err != nil {
		return err
	}

	// This wait applies even if retries are off.
	m.transport.CatchUp(ctx)

	entry := &raftpb.Entry{Data: data}
	m.proposed.Add(ctx, entry, m.server.Lead())
	once := func(ctx context.Context) error { return leaderterm.ProposeOnce(ctx, node, entry.Data) }
	return retry.Propose(ctx, m.transport, transport.Proposal{Entry: entry, Unbound: once})
}

// ProposeConfChange replaces node.ProposeConfChange. It refuses a change on which etcd is known to panic. If
// lost is not nil, a change that is certain never to be committed is not retried, and lost is called with
// the error for the client.
func (m *Member) ProposeConfChange(ctx context.Context, node raft.Node, cc raftpb.ConfChangeI, lost func(error)) error {
	once := func(ctx context.Context) error { return node.ProposeConfChange(ctx, cc) }
	if m.isZero() {
		return once(ctx)
	}

	typ, data, err := raftpb.MarshalConfChange(cc)
	if err != nil {
		return err
	}
	if err := proposal.CheckMemberChange(data); err != nil {
		return err
	}

	change := transport.Proposal{Entry: &raftpb.Entry{Type: typ.Enum(), Data: data}, Unbound: once}
	if lost != nil {
		change.Lost = func() { lost(guard.ErrMemberChangeLost) }
	}

	m.proposed.Add(ctx, change.Entry, m.server.Lead())
	return retry.Propose(retry.Retryable(ctx), m.transport, change)
}

// RequiredLeader returns the leader of s, for a request that requires one. If the leader was lost just
// now, it waits briefly for the election.
func RequiredLeader(s Server) types.ID {
	m := s.DVMember()
	if m.isZero() {
		return s.Leader()
	}
	return m.vacancy.Leader(s, m.transport)
}

// Read returns when a linearizable read may be served. askLeader is etcd's own implementation.
func (m *Member) Read(ctx context.Context, askLeader func(context.Context) error) error {
	if m.isZero() {
		return askLeader(ctx)
	}

	err := retry.Read(ctx, m.transport, func() error { return readOnce(ctx, m.transport, m.server, askLeader) })
	if err != nil {
		return err
	}
	return passwords.AfterRead(ctx)
}

// ServeRead calls read with the view of the server's store kv for one read-only request of a client. It returns an
// error only if the request has touched a damaged record. If read returns [mvcc.ErrFutureRev] for a serializable
// request, it may be called again once the server has applied more entries.
func (m *Member) ServeRead(ctx context.Context, kv mvcc.KV, serializable bool, read func(mvcc.KV) error) error {
	var damage error
	attempt := func() (isFinal bool) {
		var err error
		damage = m.readChecked(kv, func(kv mvcc.KV) { err = read(kv) })
		return damage != nil || !errors.Is(err, mvcc.ErrFutureRev)
	}

	if serializable && m.servesEarly() {
		repeatRead(ctx, m.server, attempt)
	} else {
		attempt()
	}
	return damage
}

// servesEarly reports whether a feature is on with which a client can learn of a revision from one member sooner
// than in stock etcd, and thus before another member has applied it.
func (m *Member) servesEarly() bool {
	return !m.isZero() && (m.transport.Config.EarlyCommit || m.transport.Config.QuorumReads)
}

// maxLogWait bounds repeatRead, because the last entries of a log may never be committed.
const maxLogWait = time.Second

// repeatRead calls attempt, and calls it again whenever s has applied more of the entries that were in its log
// then. It stops when attempt reports a final result.
func repeatRead(ctx context.Context, s Server, attempt func() (isFinal bool)) {
	authWasEnabled := s.AuthStore().IsAuthEnabled()
	applied := s.AppliedIndex()
	if attempt() {
		return
	}

	last, err := s.DVLog().LastIndex()
	if err != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, maxLogWait)
	defer cancel()

	for applied < last && chans.Await(ctx, s.ApplyWait(applied+1)) {
		// After a read, etcd checks that a user's permissions are unchanged, but not that anonymous reads are
		// still allowed.
		if s.AuthStore().IsAuthEnabled() != authWasEnabled {
			return
		}

		// After a restart, AppliedIndex is 0 until an entry has been applied. Only the end of the log is known then.
		if next := s.AppliedIndex(); next > applied {
			applied = next
		} else {
			applied = max(applied+1, last-1)
		}

		if attempt() {
			return
		}
	}
}

// A reader is the part of the transport that serves linearizable reads.
type reader interface {
	Read(context.Context, transport.StateMachine, func(context.Context) error) error
	ReadData(context.Context, transport.StateMachine, func(context.Context) error) error
}

func readOnce(ctx context.Context, r reader, s transport.StateMachine, askLeader func(context.Context) error) error {
	// A health check always asks the leader, as in stock etcd. A quorum read succeeds without a
	// leader, so it would report a member as healthy while no write can commit, which can last for
	// seconds with a raised election timeout.
	if isHealthCheck(ctx) {
		return askLeader(ctx)
	}

	// The server's own reads, as for leases, may also test whether it still leads.
	if isKVCall(ctx) {
		return r.ReadData(ctx, s, askLeader)
	}
	return r.Read(ctx, s, askLeader)
}

// isKVCall reports whether ctx belongs to a client's call of the KV service.
func isKVCall(ctx context.Context) bool {
	method, _ := grpc.Method(ctx)
	return strings.HasPrefix(method, "/etcdserverpb.KV/")
}

// isHealthCheck reports whether ctx belongs to an HTTP request that is not a gRPC call. Only
// /health and /readyz read that way.
func isHealthCheck(ctx context.Context) bool {
	_, isRPC := grpc.Method(ctx)
	return !isRPC && ctx.Value(http.ServerContextKey) != nil
}
