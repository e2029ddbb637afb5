package etcdhook

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protowire"

	"go.etcd.io/etcd/client/pkg/v3/types"
	servererrors "go.etcd.io/etcd/server/v3/etcdserver/errors"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/etcd/compat"
	"github.com/raftdv/dv/internal/transport"
)

const (
	// maxReadAttempts bounds how often a read is attempted before a leader change is reported to
	// the client.
	maxReadAttempts = 8
	// maxVacancy bounds how long requests wait for a new leader, measured from the loss of the old
	// one. It is long enough for one of raftdv's fast elections between distant members.
	maxVacancy = 250 * time.Millisecond
)

// A Proposal is an entry for [Propose] to commit.
type Proposal = transport.Proposal

// retrier is the part of a compat.Transport that retries proposals.
type retrier interface {
	Propose(context.Context, transport.Proposal) error
	RetriesEnabled() bool
}

var _ retrier = (*compat.Transport)(nil)

// Retries reports whether the transport tr was created with --dv-retry=on.
func Retries(tr any) bool {
	t, ok := tr.(retrier)
	return ok && t.RetriesEnabled()
}

type retryableKey struct{}

// Retryable returns a context that allows [Propose] to retry a request that did not arrive by gRPC.
// The request must remain valid regardless of which member is the leader.
func Retryable(ctx context.Context) context.Context {
	return context.WithValue(ctx, retryableKey{}, true)
}

// Propose is called by the patched server in place of raft's Propose and ProposeConfChange. Only
// client requests and those marked with [Retryable] are retried. The server makes all other
// proposals in its role as leader, and a deposed leader must not, for example, revoke a lease that
// its successor has renewed.
func Propose(ctx context.Context, tr any, p Proposal) error {
	if _, isRPC := grpc.Method(ctx); Retries(tr) && (isRPC || ctx.Value(retryableKey{}) != nil) {
		return tr.(retrier).Propose(ctx, p)
	}
	return p.Unbound(ctx)
}

// The numbers of the protobuf fields that hold the ID of a request.
const (
	requestHeaderField protowire.Number = 100 // InternalRaftRequest.header
	idField            protowire.Number = 1   // RequestHeader.ID and ConfChange.id
)

// proposalID returns the ID under which etcd waits for an entry, or 0 if it has none. It runs for
// every entry, so it does not decode the request.
func proposalID(e *raftpb.Entry) uint64 {
	data := e.GetData()
	switch e.GetType() {
	case raftpb.EntryNormal:
		data, _ = protowire.ConsumeBytes(findField(data, requestHeaderField, protowire.BytesType))
	case raftpb.EntryConfChange:
	default:
		return 0
	}
	id, _ := protowire.ConsumeVarint(findField(data, idField, protowire.VarintType))
	return id
}

// findField returns the suffix of the protobuf message b that starts at the value of the given
// field, or nil if the field is absent.
func findField(b []byte, number protowire.Number, typ protowire.Type) []byte {
	for len(b) > 0 {
		n, t, tag := protowire.ConsumeTag(b)
		if tag < 0 {
			return nil
		}
		if n == number && t == typ {
			return b[tag:]
		}
		value := protowire.ConsumeFieldValue(n, t, b[tag:])
		if value < 0 {
			return nil
		}
		b = b[tag+value:]
	}
	return nil
}

// RetryRead calls read and, if retries are enabled on tr, repeats the call a bounded number of
// times while it fails because of a leader change.
func RetryRead(ctx context.Context, tr any, read func() error) error {
	for attempt := 1; ; attempt++ {
		err := read()
		if !errors.Is(err, servererrors.ErrLeaderChanged) || !Retries(tr) || attempt == maxReadAttempts || ctx.Err() != nil {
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
	if from != raft.None && to == raft.None {
		v.since.Store(new(time.Now()))
	}
}

// Leader returns the server's leader, for a request that requires one. If the leader was lost just
// now, it waits for the election, so that the client is not refused because of a brief failover.
func (v *Vacancy) Leader(s Forwarder, tr any) types.ID {
	if leader := s.Leader(); leader != types.ID(raft.None) {
		return leader
	}
	changed, since := s.LeaderChanged(), v.since.Load()
	if s.Leader() == types.ID(raft.None) && since != nil && Retries(tr) {
		select {
		case <-changed:
		case <-time.After(maxVacancy - time.Since(*since)):
		}
	}
	return s.Leader()
}
