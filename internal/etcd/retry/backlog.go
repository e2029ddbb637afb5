package retry

import (
	"context"
	"errors"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/raftdv/dv/internal/base/chans"
)

const (
	// fullBacklog is the number of unapplied entries above which etcd refuses writes.
	fullBacklog = 5000
	// maxBacklogWait bounds the time in which a backlog must be applied for refused writes to be repeated.
	maxBacklogWait = time.Second
	// maxWaits bounds the backlogs for which a write waits. A member that catches up often has a second one.
	maxWaits = 2
	// slowPeriod is the time for which no write waits after the member has exceeded maxBacklogWait.
	slowPeriod = 10 * time.Second
	// minTimeLeft is the least time that a write must have left in order to wait. It covers the wait, and
	// twice the time for another full backlog.
	minTimeLeft = 3 * maxBacklogWait

	// maxWaitingBytes bounds the memory of the waiting writes. Each counts as its size plus callBytes, which
	// covers its goroutine and its stream. At most 4,096 writes wait.
	maxWaitingBytes = 64 << 20
	callBytes       = 16 << 10
)

// An Applier is the part of etcd's server that applies committed entries.
type Applier interface {
	CommittedIndex() uint64
	AppliedIndex() uint64
	// ApplyWait returns a channel that is closed when the entry at index has been applied.
	ApplyWait(index uint64) <-chan struct{}
}

// A Backlog gives a second chance to the writes that etcd refuses with "too many requests", which it does
// while over fullBacklog committed entries wait to be applied. etcd has not proposed such a write.
//
// A write is repeated only if the member has just applied such a backlog within maxBacklogWait, and has room
// for the write. A member that is slow, stalled or steadily overloaded therefore still sheds load, and a write
// that etcd accepts never waits. See docs/design/requests.md#overload.
//
// A Backlog is safe for concurrent use after its exported fields have been set.
type Backlog struct {
	Server Applier
	// Timeout is etcd's request timeout. It bounds the wait and the repetition together.
	Timeout time.Duration

	mu           sync.Mutex
	current      *target // nil before the first refusal
	slowUntil    time.Time
	waitingBytes int
}

// A target is the commit index at the time of a refusal. All writes that are refused until it has been
// applied share it.
type target struct {
	applied  <-chan struct{}
	expires  time.Time
	repeated uint64 // the number of its writes that were repeated; guarded by Backlog.mu
}

// Intercept returns an interceptor that serves each call through inner. If etcd refuses a write because of its
// backlog, and retries are enabled on tr, the write may be served a second time. After any other error the write
// may have been proposed, and a repetition could apply it twice.
func (b *Backlog) Intercept(tr Transport, inner grpc.UnaryServerInterceptor) grpc.UnaryServerInterceptor {
	return func(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
		resp, err := inner(ctx, req, info, handler)
		if !isRefusedWrite(req, err) || !tr.RetriesEnabled() {
			return resp, err
		}
		return inner(ctx, req, info, b.repeat(handler))
	}
}

// isRefusedWrite reports whether err is etcd's refusal of req because of its backlog, and req is a write
// with a single proposal.
func isRefusedWrite(req any, err error) bool {
	// etcd returns the client's form of this error, unlike that of all others.
	if !errors.Is(err, rpctypes.ErrTooManyRequests) {
		return false
	}

	switch req.(type) {
	case *pb.PutRequest, *pb.DeleteRangeRequest, *pb.TxnRequest, *pb.LeaseGrantRequest, *pb.LeaseRevokeRequest:
		return true
	}
	return false
}

// repeat returns a handler for a write for which isRefusedWrite is true. The handler waits for the backlog
// and calls next, or returns etcd's refusal.
func (b *Backlog) repeat(next grpc.UnaryHandler) grpc.UnaryHandler {
	return func(ctx context.Context, req any) (any, error) {
		ctx, cancel := context.WithTimeout(ctx, b.Timeout)
		defer cancel()

		bytes := proto.Size(req.(proto.Message)) + callBytes
		for range maxWaits {
			if b.await(ctx, bytes) {
				return next(ctx, req)
			}
		}
		return nil, rpctypes.ErrTooManyRequests
	}
}

// await reports whether a write of the given size may be repeated. ctx must have a deadline.
func (b *Backlog) await(ctx context.Context, bytes int) bool {
	deadline, _ := ctx.Deadline()
	if time.Until(deadline) < minTimeLeft || ctx.Err() != nil {
		return false
	}

	t := b.enter(bytes)
	if t == nil {
		return false
	}

	select {
	case <-t.applied:
	case <-time.After(time.Until(t.expires)):
	case <-ctx.Done():
	}
	return b.leave(t, bytes) && ctx.Err() == nil
}

// enter returns the target for a write of the given size, or nil if the write may not wait.
func (b *Backlog) enter(bytes int) *target {
	b.mu.Lock()
	defer b.mu.Unlock()

	now := time.Now()
	if b.current == nil || b.current.isApplied() {
		b.current = &target{
			applied: b.Server.ApplyWait(b.Server.CommittedIndex()),
			expires: now.Add(maxBacklogWait),
		}
	}
	b.checkExpiry(b.current, now)

	if now.Before(b.slowUntil) || b.waitingBytes+bytes > maxWaitingBytes {
		return nil
	}
	b.waitingBytes += bytes
	return b.current
}

// leave ends the wait of a write for t, and reports whether there is room to repeat the write.
func (b *Backlog) leave(t *target, bytes int) bool {
	b.mu.Lock()
	defer b.mu.Unlock()

	b.waitingBytes -= bytes
	b.checkExpiry(t, time.Now())
	if !t.isApplied() {
		return false
	}

	// etcd counts only committed entries, so it would admit all waiting writes at once, and then refuse
	// the requests that follow them.
	if b.Server.CommittedIndex()+t.repeated >= b.Server.AppliedIndex()+fullBacklog {
		return false
	}
	t.repeated++
	return true
}

// checkExpiry marks the member as slow if it has not applied t in time. The caller must hold b.mu.
func (b *Backlog) checkExpiry(t *target, now time.Time) {
	if !now.Before(t.expires) && !t.isApplied() {
		b.slowUntil = now.Add(slowPeriod)
	}
}

func (t *target) isApplied() bool { return chans.IsClosed(t.applied) }
