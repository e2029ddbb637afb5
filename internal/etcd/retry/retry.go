package retry

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	servererrors "go.etcd.io/etcd/server/v3/etcdserver/errors"
	"google.golang.org/grpc"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/internal/etcd/peek"
	"github.com/raftdv/dv/internal/transport"
)

const (
	// maxReadAttempts bounds how often a read is attempted before a leader change is reported to
	// the client.
	maxReadAttempts = 8
	// maxVacancy bounds how long requests wait for a new leader, measured from the loss of the old
	// one. It is long enough for one of raftdv's fast elections between distant members. During a transfer
	// of leadership they wait for its successor, however distant that is.
	maxVacancy = 250 * time.Millisecond
	// maxCleanupRetry bounds the retries of a request that the server makes for a client. It covers a
	// transfer of leadership. Much later, the client may have taken the same lock again at another member,
	// and the deletion of its key would release that lock.
	maxCleanupRetry = 2 * time.Second
)

// A Transport retries proposals, unless --dv-disable lists retry.
type Transport interface {
	Propose(context.Context, transport.Proposal) error
	RetriesEnabled() bool
	TransferTimeLeft() time.Duration
}

// Server is the part of etcd's server that knows the leader.
type Server interface {
	Leader() types.ID
	LeaderChanged() <-chan struct{}
}

type retryableKey struct{}

// Retryable returns a context that allows [Propose] to retry a request that did not arrive by gRPC.
// The request must remain valid regardless of which member is the leader.
func Retryable(ctx context.Context) context.Context {
	return context.WithValue(ctx, retryableKey{}, true)
}

// Propose is called by the patched server in place of raft's Propose and ProposeConfChange. Only
// requests of or for clients and those marked with [Retryable] are retried. The server makes all other
// proposals in its role as leader, and a deposed leader must not, for example, revoke a lease that
// its successor has renewed.
func Propose(ctx context.Context, tr Transport, p transport.Proposal) error {
	retryable := isClientCall(ctx) || ctx.Value(retryableKey{}) != nil
	if !retryable && peek.ActsForClient(p.Entry.GetData()) {
		retryable = true
		began := time.Now()
		p.MayRetry = func(context.Context) bool { return time.Since(began) < maxCleanupRetry }
	}

	if retryable && tr.RetriesEnabled() {
		return tr.Propose(ctx, p)
	}
	return p.Unbound(ctx)
}

// isClientCall reports whether ctx belongs to a call of one of etcd's own gRPC services. A program that embeds
// etcd can also pass the context of a call of its own services.
func isClientCall(ctx context.Context) bool {
	method, _ := grpc.Method(ctx)
	protoPackage, _, _ := strings.Cut(method, ".")
	return protoPackage == "/etcdserverpb" || protoPackage == "/v3lockpb" || protoPackage == "/v3electionpb"
}

// Read calls read and, if retries are enabled on tr, repeats the call a bounded number of times
// while it fails because of a leader change.
func Read(ctx context.Context, tr Transport, read func() error) error {
	for attempt := 1; ; attempt++ {
		err := read()
		if !errors.Is(err, servererrors.ErrLeaderChanged) || !tr.RetriesEnabled() {
			return err
		}
		if attempt == maxReadAttempts || ctx.Err() != nil {
			return err
		}
	}
}

// A Vacancy records when the server lost its leader, so that requests can wait briefly for the next
// one. The zero value is ready to use.
type Vacancy struct {
	since atomic.Pointer[time.Time]
}

// Note records a leader change, and must be called before the server publishes the new leader. Both
// from and to may be raft.None.
func (v *Vacancy) Note(from, to uint64) {
	// A member that campaigns in vain reports no leader again and again. That must not prolong the
	// wait.
	if from != raft.None && to == raft.None {
		v.since.Store(new(time.Now()))
	}
}

// Leader returns the server's leader, for a request that requires one. If the leader was lost just
// now, it waits for the election, so that the client is not refused because of a brief failover.
func (v *Vacancy) Leader(s Server, tr Transport) types.ID {
	if leader := s.Leader(); leader != types.ID(raft.None) {
		return leader
	}

	// The leader is read again after the channel is taken, so that no election falls between them.
	changed := s.LeaderChanged()
	since := v.since.Load()
	if s.Leader() == types.ID(raft.None) && since != nil && tr.RetriesEnabled() {
		select {
		case <-changed:
		case <-time.After(max(maxVacancy-time.Since(*since), tr.TransferTimeLeft())):
		}
	}
	return s.Leader()
}
