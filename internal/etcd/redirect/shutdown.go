package redirect

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/storage/mvcc"

	"github.com/raftdv/dv/internal/base/chans"
)

const (
	// streamGrace is how long streams stay open after the last request has finished. In that time
	// watches deliver the last writes, and clients learn that the connection takes no new streams.
	streamGrace = 100 * time.Millisecond
	// lockGrace is how long a call of Lock or Campaign may stay queued once the streams have ended.
	lockGrace = 500 * time.Millisecond
	// maxWithdrawalWait bounds the wait for the calls of Lock or Campaign that outlive the gRPC servers.
	maxWithdrawalWait = time.Second
)

// A Shutdown terminates the client calls that would otherwise delay a server's shutdown until its
// request timeout. One Shutdown serves all listeners of a member. The zero value is ready for use.
type Shutdown struct {
	once       sync.Once
	ended      context.Context // done when streams must end
	endStreams context.CancelFunc

	mu        sync.Mutex      // guards the fields below
	requests  *sync.WaitGroup // counts the requests that began since End was last called
	locks     int             // the running calls of Lock or Campaign
	lockEnded chans.Broadcast

	reading sync.RWMutex // guards closed, and is held for reading while the store is read
	closed  bool
}

func (s *Shutdown) init() {
	s.once.Do(func() {
		s.ended, s.endStreams = context.WithCancel(context.Background())
		s.requests = new(sync.WaitGroup)
	})
}

// End waits for the requests that are running, and then ends all lasting streams, including those
// that are opened later. The caller must have told the servers to stop accepting requests, and
// must still wait for them to stop. End gives up when ctx is done.
func (s *Shutdown) End(ctx context.Context) {
	s.init()

	// Later requests are counted apart, because a WaitGroup must not be reused during Wait.
	s.mu.Lock()
	running := s.requests
	s.requests = new(sync.WaitGroup)
	s.mu.Unlock()

	finished := make(chan struct{})
	go func() {
		running.Wait()
		time.AfterFunc(streamGrace, func() { close(finished) })
	}()

	chans.Await(ctx, finished)
	s.endStreams()
}

// Close must be called before the server stops and closes its store. Calls that outlive the gRPC servers do not read the
// store afterwards.
//
// On a TLS port, etcd cancels the running calls without waiting for them. Close therefore lets those of Lock and
// Campaign withdraw their keys.
func (s *Shutdown) Close() {
	s.awaitLocks()

	s.reading.Lock()
	defer s.reading.Unlock()
	s.closed = true
}

func (s *Shutdown) awaitLocks() {
	timeout := time.After(maxWithdrawalWait)
	for {
		s.mu.Lock()
		running, ended := s.locks, s.lockEnded.Next()
		s.mu.Unlock()
		if running == 0 {
			return
		}

		select {
		case <-ended:
		case <-timeout:
			return
		}
	}
}

func (s *Shutdown) countLocks(delta int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.locks += delta
	s.lockEnded.Wake()
}

// begin counts a request. The caller must call Done on the result when the request has finished.
func (s *Shutdown) begin() *sync.WaitGroup {
	s.init()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.requests.Add(1)
	return s.requests
}

// serveStream serves a lasting stream until End ends it.
func (s *Shutdown) serveStream(
	srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler,
) error {
	s.init()

	// clientv3 reopens a stream after this status, on another member if possible.
	if s.ended.Err() != nil {
		return rpctypes.ErrGRPCStopped
	}

	ctx, cancel := context.WithCancel(ss.Context())
	keep := context.AfterFunc(s.ended, cancel)
	ss = streamWithContext{ServerStream: ss, ctx: ctx}
	if info.FullMethod == pb.Lease_LeaseKeepAlive_FullMethodName {
		renewals := &renewalStream{ServerStream: ss, shutdown: s}
		// This is deferred first so that it runs after cancel, when no further renewal can begin.
		defer renewals.finish()
		ss = renewals
	}
	defer cancel()

	err := handler(srv, ss)
	if ended := !keep(); ended {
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
	shutdown *Shutdown

	mu       sync.Mutex        // guards renewals
	renewals []*sync.WaitGroup // one for each unanswered renewal; leases.KeepAliveStream bounds their number
}

func (r *renewalStream) RecvMsg(m any) error {
	err := r.ServerStream.RecvMsg(m)

	r.mu.Lock()
	defer r.mu.Unlock()

	// Once the context is done, finish may have run, and a renewal would be counted forever.
	if err == nil && r.Context().Err() == nil {
		r.renewals = append(r.renewals, r.shutdown.begin())
	}
	return err
}

func (r *renewalStream) SendMsg(m any) error {
	err := r.ServerStream.SendMsg(m)

	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.renewals) > 0 {
		r.renewals[0].Done()
		r.renewals = r.renewals[1:]
	}
	return err
}

// finish records that the remaining renewals will not be answered.
func (r *renewalStream) finish() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, renewal := range r.renewals {
		renewal.Done()
	}
	r.renewals = nil
}

// A lockRequest is the request of Lock or Campaign.
type lockRequest interface {
	GetName() []byte
	GetLease() int64
}

// serveLock serves a call of Lock or Campaign. Such a call writes a key and then waits, without a
// bound, until all older keys of the same name are gone. It is interrupted only during that wait,
// and etcd's handler then removes the key, so that the call can be repeated with the same lease.
func (s *Shutdown) serveLock(
	ctx context.Context, req lockRequest, handler grpc.UnaryHandler, store func() mvcc.WatchableKV,
) (any, error) {
	s.init()
	s.countLocks(1)
	defer s.countLocks(-1)

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	// The call may not have written its key yet when the streams end, so the check is repeated.
	stop := context.AfterFunc(s.ended, func() {
		tick := time.Tick(lockGrace)
		for ctx.Err() == nil {
			select {
			case <-ctx.Done():
			case <-tick:
				if keys, ok := s.lockKeys(store, req); ok && isQueued(keys, req) {
					cancel(errTryElsewhere)
				}
			}
		}
	})
	defer stop()

	resp, err := handler(ctx, req)
	if err != nil && errors.Is(context.Cause(ctx), errTryElsewhere) {
		// Check that the lock key has been removed. Otherwise its removal might commit after the
		// client has retried the call and acquired the lock with the same key.
		if keys, ok := s.lockKeys(store, req); ok && keyOf(keys, req) == nil {
			return nil, errTryElsewhere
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
func (s *Shutdown) lockKeys(store func() mvcc.WatchableKV, req lockRequest) (keys []*mvccpb.KeyValue, ok bool) {
	s.reading.RLock()
	defer s.reading.RUnlock()
	if s.closed {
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
