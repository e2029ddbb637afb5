package shutdown

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"go.etcd.io/etcd/server/v3/storage/mvcc"

	"github.com/raftdv/dv/raftdv/admin/adminpb"
)

const (
	// streamGrace is how long streams stay open after the last request has finished. In that time
	// watches deliver the last writes, and clients learn that the connection takes no new streams.
	streamGrace = 100 * time.Millisecond
	// lockGrace is how long a call of Lock or Campaign may stay queued once the streams have ended.
	lockGrace = 500 * time.Millisecond
)

// endlessStreams lists the streams that stay open until the client closes them. All others, such as
// Snapshot and RangeStream, end by themselves and cannot be resumed, so they are left to finish.
var endlessStreams = map[string]bool{
	pb.Watch_Watch_FullMethodName:                true,
	pb.Lease_LeaseKeepAlive_FullMethodName:       true,
	v3electionpb.Election_Observe_FullMethodName: true,
	healthpb.Health_Watch_FullMethodName:         true,
	adminpb.Admin_Watch_FullMethodName:           true,
	adminpb.Admin_Scrub_FullMethodName:           true, // It can last for hours.
	adminpb.Admin_Trace_FullMethodName:           true,
}

// errLockInterrupted fails a Lock or Campaign call that was waiting for the lock. Repeating such a
// call with the same lease is safe, and this is the only error message for which clientv3 retries a
// call that may write.
var errLockInterrupted = status.Error(codes.Unavailable, "there is no connection available")

// A Drain terminates the client calls that would otherwise delay a server's shutdown until its
// request timeout. One Drain serves all listeners of a member. The zero value is ready for use.
type Drain struct {
	once       sync.Once
	ended      context.Context // done when streams must end
	endStreams context.CancelFunc

	mu       sync.Mutex      // guards requests
	requests *sync.WaitGroup // counts the requests that began since End was last called

	reading sync.RWMutex // guards closed, and is held for reading while the store is read
	closed  bool
}

func (d *Drain) init() {
	d.once.Do(func() {
		d.ended, d.endStreams = context.WithCancel(context.Background())
		d.requests = new(sync.WaitGroup)
	})
}

// ServerOptions returns the interceptors that let d terminate the calls of a gRPC server. They must
// precede etcd's own interceptors, whose contexts carry errors that a derived context would lose.
// store returns the member's key-value store.
func (d *Drain) ServerOptions(store func() mvcc.WatchableKV) []grpc.ServerOption {
	d.init()

	unary := func(ctx context.Context, req any, _ *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
		// A call that waits for a lock may never finish, so End must not wait for it.
		switch req := req.(type) {
		case *v3lockpb.LockRequest:
			return d.serveLock(ctx, req, handler, store)
		case *v3electionpb.CampaignRequest:
			return d.serveLock(ctx, req, handler, store)
		}

		requests := d.begin()
		defer requests.Done()
		return handler(ctx, req)
	}

	return []grpc.ServerOption{grpc.ChainUnaryInterceptor(unary), grpc.ChainStreamInterceptor(d.serveStream)}
}

// End waits for the requests that are running, and then ends all endless streams, including those
// that are opened later. The caller must have told the servers to stop accepting requests, and
// must still wait for them to stop. End gives up when ctx is done.
func (d *Drain) End(ctx context.Context) {
	d.init()

	// Later requests are counted apart, because a WaitGroup must not be reused during Wait.
	d.mu.Lock()
	running := d.requests
	d.requests = new(sync.WaitGroup)
	d.mu.Unlock()

	finished := make(chan struct{})
	go func() {
		running.Wait()
		time.AfterFunc(streamGrace, func() { close(finished) })
	}()

	select {
	case <-finished:
	case <-ctx.Done():
	}
	d.endStreams()
}

// Close must be called before the server closes its store. Calls that outlive the gRPC servers do
// not read the store afterwards.
func (d *Drain) Close() {
	d.reading.Lock()
	defer d.reading.Unlock()
	d.closed = true
}

// begin counts a request. The caller must call Done on the result when the request has finished.
func (d *Drain) begin() *sync.WaitGroup {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.requests.Add(1)
	return d.requests
}

func (d *Drain) serveStream(
	srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler,
) error {
	if !endlessStreams[info.FullMethod] {
		return handler(srv, ss)
	}

	// clientv3 reopens a stream after this status, on another member if possible.
	if d.ended.Err() != nil {
		return rpctypes.ErrGRPCStopped
	}

	ctx, cancel := context.WithCancel(ss.Context())
	keep := context.AfterFunc(d.ended, cancel)
	ss = streamWithContext{ServerStream: ss, ctx: ctx}
	if info.FullMethod == pb.Lease_LeaseKeepAlive_FullMethodName {
		renewals := &renewalStream{ServerStream: ss, drain: d}
		// This is deferred first so that it runs after cancel, when no further renewal can begin.
		defer renewals.finish()
		ss = renewals
	}
	defer cancel()

	err := handler(srv, ss)
	if drained := !keep(); drained {
		return rpctypes.ErrGRPCStopped
	}
	return err
}

type streamWithContext struct {
	grpc.ServerStream
	ctx context.Context
}

func (s streamWithContext) Context() context.Context { return s.ctx }

// A renewalStream counts each renewal of a lease as a request, because some clients open a stream
// for a single renewal and do not repeat it. Renewals are answered in order.
type renewalStream struct {
	grpc.ServerStream
	drain *Drain

	mu       sync.Mutex        // guards renewals
	renewals []*sync.WaitGroup // one for each unanswered renewal; leases.KeepAliveStream bounds their number
}

func (s *renewalStream) RecvMsg(m any) error {
	err := s.ServerStream.RecvMsg(m)

	s.mu.Lock()
	defer s.mu.Unlock()

	// Once the context is done, finish may have run, and a renewal would be counted forever.
	if err == nil && s.Context().Err() == nil {
		s.renewals = append(s.renewals, s.drain.begin())
	}
	return err
}

func (s *renewalStream) SendMsg(m any) error {
	err := s.ServerStream.SendMsg(m)

	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.renewals) > 0 {
		s.renewals[0].Done()
		s.renewals = s.renewals[1:]
	}
	return err
}

// finish records that the remaining renewals will not be answered.
func (s *renewalStream) finish() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, renewal := range s.renewals {
		renewal.Done()
	}
	s.renewals = nil
}

// A lockRequest is the request of Lock or Campaign.
type lockRequest interface {
	GetName() []byte
	GetLease() int64
}

// serveLock serves a call of Lock or Campaign. Such a call writes a key and then waits, without a
// bound, until all older keys of the same name are gone. It is interrupted only during that wait,
// and etcd's handler then removes the key.
func (d *Drain) serveLock(
	ctx context.Context, req lockRequest, handler grpc.UnaryHandler, store func() mvcc.WatchableKV,
) (any, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	// The call may not have written its key yet when the streams end, so the check is repeated.
	stop := context.AfterFunc(d.ended, func() {
		tick := time.Tick(lockGrace)
		for ctx.Err() == nil {
			select {
			case <-ctx.Done():
			case <-tick:
				if keys, ok := d.lockKeys(store, req); ok && isQueued(keys, req) {
					cancel(errLockInterrupted)
				}
			}
		}
	})
	defer stop()

	resp, err := handler(ctx, req)
	if err != nil && errors.Is(context.Cause(ctx), errLockInterrupted) {
		// Check that the lock key has been removed. Otherwise its removal might commit after the
		// client has retried the call and acquired the lock with the same key.
		if keys, ok := d.lockKeys(store, req); ok && keyOf(keys, req) == nil {
			return nil, errLockInterrupted
		}
	}
	return resp, err
}

// isQueued reports whether the key of req has been written and waits behind an older one.
func isQueued(keys []*mvccpb.KeyValue, req lockRequest) bool {
	own := keyOf(keys, req)
	if own == nil {
		return false
	}
	return slices.ContainsFunc(keys, func(kv *mvccpb.KeyValue) bool { return kv.CreateRevision < own.CreateRevision })
}

// lockKeys returns the keys of the holder and all waiters of the lock in req. ok is false if the
// store is closed or the read fails.
func (d *Drain) lockKeys(store func() mvcc.WatchableKV, req lockRequest) (keys []*mvccpb.KeyValue, ok bool) {
	d.reading.RLock()
	defer d.reading.RUnlock()
	if d.closed {
		return nil, false
	}

	name := string(req.GetName())
	// The range covers all keys with the prefix name+"/", because '0' follows '/' in ASCII.
	result, err := store().Range(context.Background(), []byte(name+"/"), []byte(name+"0"), mvcc.RangeOptions{})
	if err != nil {
		return nil, false
	}
	return result.KVs, true
}

// keyOf returns the key that req has written, or nil.
func keyOf(keys []*mvccpb.KeyValue, req lockRequest) *mvccpb.KeyValue {
	// clientv3's package concurrency names the key in this way.
	own := fmt.Sprintf("%s/%x", req.GetName(), req.GetLease())
	if i := slices.IndexFunc(keys, func(kv *mvccpb.KeyValue) bool { return string(kv.Key) == own }); i >= 0 {
		return keys[i]
	}
	return nil
}
