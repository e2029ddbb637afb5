package peerhttp

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/core/wire"
)

const (
	// maxSmall is the largest body that is sent in the control lane, where it does not wait behind log
	// entries. Larger bodies use the bulk lane, where they do not delay heartbeats.
	maxSmall = 4 << 10
	// controlWindow and bulkWindow limit a link's unacknowledged bytes, to leave flow-control
	// credit for Raft. Each frame counts as its body plus frameOverhead.
	controlWindow = 512 << 10
	bulkWindow    = 2 * (maxBody + frameOverhead)
	frameOverhead = 128
	// resendAfter is the pause before a rejected or lost frame is resent.
	resendAfter = 20 * time.Millisecond
)

// ErrRouteChanged is returned for a request whose response can no longer arrive. The peer may or
// may not have served the request.
var ErrRouteChanged = errors.New("the peer restarted or the route to it changed before it responded")

// A Route describes how a peer is reached. The zero value means that no fabric reaches the peer.
type Route struct {
	// Port carries frames to the peer.
	Port Port
	// Serves reports whether the peer accepts requests as frames and can send the responses.
	Serves bool
	// Incarnation identifies the peer's process.
	Incarnation uint64
}

// Port is the part of a [fabric.Port] that a link uses.
type Port interface {
	Send([]fabric.Outgoing) error
}

// server returns the incarnation of the peer process that serves requests sent as frames. ok is
// false if requests must use an ordinary HTTP connection instead.
func (r Route) server() (incarnation uint64, ok bool) {
	if r.Port == nil || !r.Serves {
		return 0, false
	}
	return r.Incarnation, true
}

// Config describes a link. All fields are required.
type Config struct {
	Peer   fabric.MemberID
	Logger *slog.Logger
	// Handler serves the peer's requests, whose RemoteAddr is the peer's ID. Its responses are buffered.
	Handler http.Handler
	// Sent is called once for each attempt at a request. framed reports whether the request is sent
	// as frames.
	Sent func(framed bool)
}

// A Link sends requests to one peer and serves the requests of that peer. Its methods may be
// called concurrently.
type Link struct {
	cfg     Config
	ctx     context.Context
	control *semaphore.Weighted // the window of the control lane
	bulk    *semaphore.Weighted // the window of the bulk lane
	lastID  atomic.Uint64

	mu       sync.Mutex // guards the fields below
	route    Route
	rerouted chan struct{} // closed and replaced when route changes
	// epoch is canceled when the peer restarts or requests switch between frames and ordinary HTTP.
	// That aborts all requests in flight.
	epoch    context.Context
	endEpoch context.CancelFunc

	// for each unacknowledged frame, a channel that receives true on an ack and false on a loss
	tickets map[uint64]chan<- bool
	calls   map[uint64]*call       // by request ID
	serving map[uint64]*time.Timer // by request ID; the timer abandons the request
	// servingBytes is the total size of the requests that are being served.
	servingBytes int
}

// NewLink returns a link without a route. Canceling ctx closes the link and cancels the contexts of
// running handlers. The link does not wait for those handlers, because a handler may itself be
// waiting for the peer's removal.
func NewLink(ctx context.Context, cfg Config) *Link {
	l := &Link{
		cfg:      cfg,
		ctx:      ctx,
		control:  semaphore.NewWeighted(controlWindow),
		bulk:     semaphore.NewWeighted(bulkWindow),
		rerouted: make(chan struct{}),
		tickets:  map[uint64]chan<- bool{},
		calls:    map[uint64]*call{},
		serving:  map[uint64]*time.Timer{},
	}
	l.epoch, l.endEpoch = context.WithCancel(ctx)

	// The first ID is random, so that a response or an ack for an earlier link to this peer, possibly
	// of an earlier process, matches nothing here.
	l.lastID.Store(wire.RequestTickets.Ticket(rand.Uint64N(wire.MaxTicketNumber / 2)))
	return l
}

// nextID returns a new ID for a request, a run of the handler, or a sent frame.
func (l *Link) nextID() uint64 { return l.lastID.Add(1) }

// SetRoute sets the current route to the peer. It does not block.
func (l *Link) SetRoute(r Route) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if r == l.route {
		return
	}

	// Requests survive a change of the port, as long as the same process serves them in the same way.
	oldServer, wasFramed := l.route.server()
	newServer, isFramed := r.server()
	if newServer != oldServer || isFramed != wasFramed {
		l.endEpoch()
		l.epoch, l.endEpoch = context.WithCancel(l.ctx)
	}

	close(l.rerouted)
	l.route = r
	l.rerouted = make(chan struct{})
}

// Receive handles a frame from the peer. It returns an error if the frame is malformed or too many
// requests are being served. Receive does not block, and does not retain f.
func (l *Link) Receive(f *fabric.Frame) error {
	h, err := parseHeader(f)
	if err != nil {
		return err
	}

	if h.kind == kindRequest {
		return l.receiveRequest(h.request, f.Body)
	}
	l.receiveResponse(h, f.Body)
	return nil
}

// Settled records that a frame was acknowledged or lost. ticket is the ID under which the frame was
// sent.
func (l *Link) Settled(ticket uint64, acked bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if settled, ok := l.tickets[ticket]; ok {
		delete(l.tickets, ticket)
		settled <- acked // This cannot block, because the channel has room for its only value.
	}
}

// awaitPort waits until a port reaches the peer. The channel is closed when the route changes.
func (l *Link) awaitPort(ctx context.Context) (Port, <-chan struct{}, error) {
	for ctx.Err() == nil {
		l.mu.Lock()
		port := l.route.Port
		rerouted := l.rerouted
		l.mu.Unlock()
		if port != nil {
			return port, rerouted, nil
		}

		chans.Await(ctx, rerouted)
	}
	return nil, nil, context.Cause(ctx)
}

// deliver resends a frame until it is acknowledged or ctx is done.
func (l *Link) deliver(ctx context.Context, h header, body []byte) error {
	lane := fabric.LaneControl
	window := l.control
	if len(body) > maxSmall {
		lane = fabric.LaneBulk
		window = l.bulk
	}

	weight := int64(len(body) + frameOverhead)
	if err := window.Acquire(ctx, weight); err != nil {
		return err
	}
	defer window.Release(weight)

	f := fabric.Outgoing{
		To:     []fabric.MemberID{l.cfg.Peer},
		Prefix: [][]byte{h.encode()},
		Body:   body,
		Lane:   lane,
		Class:  fabric.ClassUnordered,
	}
	for {
		port, rerouted, err := l.awaitPort(ctx)
		if err != nil {
			return err
		}
		if acked := l.send(ctx, port, rerouted, f); acked {
			return nil
		}
		pause(ctx, rerouted, resendAfter)
	}
}

// send sends f once, and reports whether it was acknowledged before the route changed or ctx ended.
func (l *Link) send(ctx context.Context, port Port, rerouted <-chan struct{}, f fabric.Outgoing) bool {
	f.Ticket = l.nextID()
	settled := make(chan bool, 1)
	l.mu.Lock()
	l.tickets[f.Ticket] = settled
	l.mu.Unlock()

	// Stop tracking the frame if it has been neither acknowledged nor reported lost.
	defer l.Settled(f.Ticket, false)
	if port.Send([]fabric.Outgoing{f}) != nil {
		return false
	}

	select {
	case acked := <-settled:
		return acked
	case <-rerouted:
	case <-ctx.Done():
	}
	return false
}

// pause waits for d, or until wake is closed or ctx ends.
func pause(ctx context.Context, wake <-chan struct{}, d time.Duration) {
	select {
	case <-time.After(d):
	case <-wake:
	case <-ctx.Done():
	}
}
