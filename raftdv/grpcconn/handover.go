package grpcconn

import (
	"context"
	"errors"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/raftdv/dv/internal/base/chans"
)

// A server that enforces MaxConnectionAge tells its client to go away, and cuts off the remaining calls
// after a grace period. It is silent for a second before it closes the socket, which is long enough for
// an election. A connection therefore moves to a new call as soon as the client is told to go away:
//
//  1. The server's first message on a call holds a random token, which identifies the call.
//  2. The dialer starts another call with that token in its metadata. gRPC opens a new socket for it.
//  3. Each end sends an empty message on the old call, and continues on the new one.
//  4. Each end reads the old call up to that message, and then reads the new one.
//  5. The server ends the old call when it has left it in both directions.
//
// No byte is lost or reordered, so the member does not notice. A token is valid only once. If the dialer
// misses a call on which the server may have sent data, the connection thus breaks and skips nothing.

const (
	// tokenKey is the metadata key for the token of the call that a new one continues.
	tokenKey = "raftdv-connection"
	// handoverInterval is the minimum time between two attempts to move a connection.
	handoverInterval = 100 * time.Millisecond
	// maxHandoverWait limits how long a connection waits for the call to which the other end has moved.
	maxHandoverWait = 5 * time.Second
)

// A call is one of the gRPC calls that carry a connection, one after the other.
type call struct {
	stream
	token string // lets one further call continue this one

	next     *call         // may be read once replaced is closed
	replaced chan struct{} // closed when there is a next call
	sent     chan struct{} // closed when the connection sends on the next call
	read     chan struct{} // closed when the connection receives on the next call
}

func newCall(s stream, token string) *call {
	return &call{
		stream:   s,
		token:    token,
		replaced: make(chan struct{}),
		sent:     make(chan struct{}),
		read:     make(chan struct{}),
	}
}

// replace makes the connection move from its newest call to next.
func (c *conn) replace(newest, next *call) {
	newest.next = next
	close(newest.replaced)

	// The deadline interrupts send, which waits for data. It fails only if the connection has ended.
	_ = c.written.SetReadDeadline(time.Now())
}

// sendOnNewest ends the data on s and on every later call but the newest, which it returns.
func sendOnNewest(s *call) (*call, error) {
	for chans.IsClosed(s.replaced) {
		if err := s.SendMsg(new(wrapperspb.BytesValue)); err != nil {
			return s, err
		}
		close(s.sent)
		s = s.next
	}
	return s, nil
}

// receiveOnNext returns the call after s, whose data has ended. The dialer may have to wait for it,
// because the server's messages on the two calls can overtake each other.
func receiveOnNext(s *call) (*call, error) {
	select {
	case <-s.replaced:
		close(s.read)
		return s.next, nil
	case <-time.After(maxHandoverWait):
		return nil, errors.New("the other end has moved to a call that did not arrive")
	}
}

// A stateWatcher reports changes of a client connection's state. *grpc.ClientConn implements it.
type stateWatcher interface {
	WaitForStateChange(ctx context.Context, from connectivity.State) bool
}

// follow moves a dialed connection to a new call whenever the socket of its current one is going away.
// It returns when ctx, the context of all the connection's calls, is done.
func (c *conn) follow(ctx context.Context, w stateWatcher, current *call, open openFunc) {
	attempts := rate.NewLimiter(rate.Every(handoverInterval), 1)

	for awaitGoAway(ctx, w) {
		continuing := metadata.AppendToOutgoingContext(ctx, tokenKey, current.token)
		next := reopen(continuing, attempts, open)
		if next == nil {
			return
		}

		c.replace(current, next)
		go current.release(ctx)
		current = next
	}
}

// awaitGoAway waits until the socket of a call that has just started is going away. It returns false if
// ctx is done first.
func awaitGoAway(ctx context.Context, w stateWatcher) bool {
	// gRPC lets calls use a new socket before it reports the state Ready.
	if !w.WaitForStateChange(ctx, connectivity.Connecting) {
		return false
	}

	// A client connection leaves that state when its server tells it to go away.
	return w.WaitForStateChange(ctx, connectivity.Ready)
}

// reopen starts a call, and repeats that while the server cannot be reached. It returns nil if ctx is
// done or the server refuses. The connection then lasts for as long as its current call.
func reopen(ctx context.Context, attempts *rate.Limiter, open openFunc) *call {
	for attempts.Wait(ctx) == nil {
		s, token, err := open(ctx)
		if err == nil {
			return newCall(s, token)
		}
		if status.Code(err) != codes.Unavailable {
			break
		}
	}
	return nil
}

// release waits for the status of a dialed call that has been replaced, which frees its resources.
func (s *call) release(ctx context.Context) {
	if chans.Await(ctx, s.read) {
		_ = s.RecvMsg(new(wrapperspb.BytesValue))
	}
}
