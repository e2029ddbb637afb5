package redirect

import (
	"context"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/raftdv/dv/raftdv/status"
)

// refusalHold delays the refusal of a stream, which clientv3 may reopen without a pause. It also delays
// every refusal of a member that is cut off. The other members may be no better off then, and clientv3
// would use up its 100 attempts within two seconds of a short partition.
const refusalHold = 50 * time.Millisecond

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

// A Drain refuses the calls of clientv3 while a member is impaired. It is safe for concurrent use.
type Drain struct {
	phase atomic.Pointer[phase]
	// writes counts the writes that were admitted and have not returned.
	writes atomic.Int64
}

// NewDrain returns a Drain that admits all calls.
func NewDrain() *Drain {
	d := new(Drain)
	d.Set("")
	return d
}

// Set makes d refuse calls for the given cause, or admit them if it is empty. Only one goroutine
// may call it.
func (d *Drain) Set(cause status.Cause) {
	old := d.phase.Load()
	if old != nil && old.cause == cause {
		return
	}

	ended, end := context.WithCancel(context.Background())
	d.phase.Store(&phase{cause: cause, ended: ended, end: end})
	if old != nil {
		old.end()
	}
}

// Writing reports whether a write that was admitted has not returned yet.
func (d *Drain) Writing() bool { return d.writes.Load() > 0 }

// Refusing reports whether d refuses calls.
func (d *Drain) Refusing() bool { return d.phase.Load().cause != "" }

// admit returns the phase that decides on a call. A call that is held is admitted if the member recovers.
func (d *Drain) admit(ctx context.Context, isStream bool) *phase {
	p := d.phase.Load()
	if p.cause == "" || (!isStream && p.cause != status.CutOff) {
		return p
	}

	select {
	case <-time.After(refusalHold):
	case <-p.ended.Done():
	case <-ctx.Done():
	}
	return d.phase.Load()
}

// serveUnary serves or refuses a request.
func (d *Drain) serveUnary(ctx context.Context, req any, handler grpc.UnaryHandler) (any, error) {
	if !IsClientv3(ctx) {
		return handler(ctx, req)
	}
	kind := kindOf(req)
	if kind == exempt {
		return handler(ctx, req)
	}

	p := d.admit(ctx, false)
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
		// The check is repeated, so that Writing misses no write once Refusing has returned true.
		d.writes.Add(1)
		defer d.writes.Add(-1)
		if d.Refusing() {
			return nil, errTryElsewhere
		}
	}
	return handler(ctx, req)
}

// wrap returns a handler that calls serveUnary.
func (d *Drain) wrap(handler grpc.UnaryHandler) grpc.UnaryHandler {
	return func(ctx context.Context, req any) (any, error) { return d.serveUnary(ctx, req, handler) }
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

// serveStream serves a resumable stream until the member drains. A nil Drain never ends it.
func (d *Drain) serveStream(srv any, ss grpc.ServerStream, handler grpc.StreamHandler) error {
	if d == nil || !IsClientv3(ss.Context()) {
		return handler(srv, ss)
	}

	p := d.admit(ss.Context(), true)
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
		return d.phase.Load().explain()
	}
}
