package ordered

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// A Group is the local member of a set of processes that deliver the same messages in the same
// order. It is safe for concurrent use.
//
// The goroutine that submits an input also processes it, unless another goroutine is already
// processing inputs. The processing goroutine owns the endpoint, the service and the driver. No
// lock is held during calls to the port.
type Group struct {
	cfg     Config
	started time.Time
	log     *slog.Logger
	dir     *memberDir
	port    fabric.Port
	peers   *peerTable
	loop    loop
	metrics *collector

	// These fields are owned by the goroutine that is processing inputs.
	endpoint      *endpoint.Endpoint
	service       *service
	driver        *endpoint.Driver
	tickets       map[ownFrame]*Ticket // outstanding agreed and safe messages
	directTickets map[uint64]*Ticket   // outstanding FIFO and unordered messages, keyed by the port's ticket
	streams       [2]uint64            // last sequence numbers assigned to unordered and to FIFO frames
	largeSends    map[uint64]largeSend // keyed by the ID of the upload
	blockedSends  waitList             // calls of Send
	blockedCalls  waitList             // all other calls that wait
	postponement  postponement

	spool          *spool
	largeTurn      chan struct{} // held by the call of SendLarge whose transfer is running; capacity 1
	changeTurn     chan struct{} // held by the running call of AddVoter or RemoveVoter; capacity 1
	receiving      atomic.Bool   // a call of Receive is in progress in a group with callbacks
	archiveWriters atomic.Int32

	events    eventQueue
	refusals  peerSet        // the peers that have refused a dial because they do not know this member
	saves     chan []byte    // view state waiting to be written; capacity 1
	logWrites chan *logWrite // capacity 1
	stop      chan struct{}
	closed    chan struct{} // closed when Close is done
	workers   sync.WaitGroup

	stateMu sync.Mutex
	state   State // without its View
	view    viewchange.View
}

func (g *Group) now() endpoint.Instant {
	return endpoint.Instant{Mono: time.Since(g.started), Clock: g.port.Now()}
}

// ID returns the ID of the local member.
func (g *Group) ID() fabric.MemberID { return g.cfg.ID }

// WaitDelivered blocks until Receive has returned every agreed and safe message since the member
// joined whose timestamp is at or before t. Another goroutine must be calling Receive. Members that
// stay in the same views have then received the same messages.
//
// t.Time refers to the port's clock, which is the wall clock in Unix nanoseconds on all real ports.
// WaitDelivered returns up to ten Heartbeats after the slowest clock in the view has reached t.
// It may return earlier, because timestamps can be ahead of all clocks.
//
// WaitDelivered keeps waiting while the member is in no view. It fails with ErrMissed, ErrClosed or
// the context's error.
//
// The call waits only for the local Receive, which may have returned later messages too. For snapshots that are
// identical at all members, include only the messages whose Event.Timestamp is at most t.
//
// By default, a message's timestamp can be 300ms later than the time at which it was sent, because idle members
// promise not to use the timestamps of the next 300ms. To wait for a specific message, pass its
// Event.Timestamp, and not a reading of the clock. After all members have restarted, timestamps can be up to a
// minute ahead of the clocks, so even a t up to a minute after the restart can give ErrMissed.
func (g *Group) WaitDelivered(ctx context.Context, t fabric.Timestamp) error {
	return g.events.waitPassed(ctx, t)
}

// State returns a snapshot of the local member's status.
func (g *Group) State() State {
	g.stateMu.Lock()
	defer g.stateMu.Unlock()

	// The caller gets its own maps and slices, because the group keeps using them.
	s := g.state
	s.View = newView(&g.view)
	s.Suspects = slices.Clone(s.Suspects)
	s.Waited = maps.Clone(s.Waited)
	s.Incoming = slices.Clone(s.Incoming)
	return s
}

// WaitReady blocks until the local member belongs to the view and no view change is in progress, so
// that it can send. With state transfer, it also waits until the group's state has arrived, which
// requires the members to call Receive. It does not wait until the application has received that
// state. A member that has lost its majority ceases to be ready within four seconds by default; see
// State.Isolated.
func (g *Group) WaitReady(ctx context.Context) error {
	for {
		// Get the channel before reading the state, so that no change in between is missed.
		changed := g.loop.changed()
		if err := g.events.err(); err != nil {
			return err
		}
		if s := g.State(); s.isReady() {
			return nil
		}

		select {
		case <-changed:
		case <-g.stop:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Close stops the member as a crash would, except that the port notifies the peers. Pending sends
// fail with ErrClosed, and Close returns ErrUnsent if it drops keyed messages. Leave avoids both. Dir
// may be reopened once Close returns. Close must not be called from the group's logger.
func (g *Group) Close() error {
	if first := g.loop.stop(); !first {
		<-g.closed
		return nil
	}
	defer close(g.closed)
	g.metrics.unregister()

	// Release the port's callbacks that are blocked on the event queue before closing the port.
	g.events.close(ErrClosed)
	close(g.stop)
	err := g.port.Close()
	g.workers.Wait()
	g.loop.waitIdle()

	// No goroutine processes inputs any more, so this one owns the pending sends.
	for _, t := range g.tickets {
		t.settle(g.explainClosed(ErrClosed), false)
	}
	for _, t := range g.directTickets {
		t.settle(ErrClosed, false)
	}
	for _, send := range g.largeSends {
		send.done <- ErrClosed
	}

	// The log refers to some of the files. The next Open knows which.
	if !g.cfg.Durable {
		g.spool.removeAllExcept(nil)
	}
	return errors.Join(err, g.service.producer.checkSent(), g.dir.close())
}

// fail closes the group because of an error, unless it is closed already. It does not wait.
func (g *Group) fail(cause error) {
	if first := g.events.close(fmt.Errorf("%w: %w", ErrClosed, cause)); first {
		g.log.Error("this member stops", "error", cause)
		// Close waits for the goroutine that processes inputs, which may be the caller.
		go g.Close()
	}
}

// explainClosed replaces ErrClosed with an error that includes the cause, if the group has closed
// itself.
func (g *Group) explainClosed(err error) error {
	if err != ErrClosed {
		return err
	}
	if cause := g.events.err(); cause != nil {
		return cause
	}
	return err
}

// await calls try on the goroutine that processes inputs, until it returns nil or a permanent error.
// If await returns an error, no call of try has succeeded.
func (g *Group) await(ctx context.Context, list *waitList, try attempt) error {
	if err := ctx.Err(); err != nil {
		return err
	}

	var w *waiter
	err := g.loop.do(func(now endpoint.Instant) error {
		err := errEarlierSends
		if !list.inOrder || len(list.waiters) == 0 {
			err = try(now)
		}
		if isTemporary(err) {
			w = &waiter{try: try, err: err, done: make(chan struct{})}
			list.waiters = append(list.waiters, w)
		}
		return err
	})
	if w == nil {
		return g.explainClosed(err)
	}

	select {
	case <-w.done:
		return w.err
	case <-g.stop:
	case <-ctx.Done():
	}

	// The call may succeed until it has been removed from the list.
	err = g.loop.do(func(endpoint.Instant) error {
		if list.remove(w) {
			return fmt.Errorf("%w (while waiting because of: %v)", ctx.Err(), w.err)
		}
		return nil
	})
	if err == ErrClosed {
		g.loop.waitIdle()
	}

	if chans.IsClosed(w.done) {
		return w.err
	}
	return g.explainClosed(err)
}
