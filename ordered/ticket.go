package ordered

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
)

// ErrUncertain: a view left this member out while an agreed or safe frame was on its way. Others
// may have delivered the frame or not; this member will never know.
var ErrUncertain = errors.New("ordered: this member was left out of a view; others may have delivered the frame or not")

// Ticket is the sender's handle on a frame. It is settled exactly once:
//
//   - agreed: when this member has delivered the frame. Its place in the order is final, and a
//     majority of the voters has it: every member that stays in the view delivers it there. That holds also
//     if this member dies, as long as a majority stays (O4).
//   - safe: likewise; Safe says whether all members of the view have it.
//   - fifo, unordered: when each destination has it in memory, or it was lost on the way there.
//     Neither says that the peer's process is alive.
//
// Its methods may be called concurrently.
type Ticket struct {
	from        barrier.Instance
	seq         uint64
	done        chan struct{}
	err         error // written before done is closed
	safe        bool
	outstanding int // destinations of a fifo or unordered frame that are not settled
	once        atomic.Bool
}

func newTicket(left int) *Ticket { return &Ticket{done: make(chan struct{}), outstanding: left} }

// ID identifies an agreed or safe frame: Event.From and Event.Seq are the same wherever it is
// delivered. Other frames have no ID.
func (t *Ticket) ID() (from barrier.Instance, seq uint64) { return t.from, t.seq }

// Done is closed when the ticket is settled.
func (t *Ticket) Done() <-chan struct{} { return t.done }

// Err is nil while the ticket is not settled, and if the frame has arrived. Otherwise it wraps
// ErrUncertain, ErrClosed, or one *LostError for each destination that a fifo or unordered frame
// did not reach.
func (t *Ticket) Err() error {
	select {
	case <-t.done:
		return t.err
	default:
		return nil
	}
}

// Safe reports whether all members of the view are known to have the frame. It is false for a safe
// frame that was delivered because its view ended: members that the next view leaves out may lack
// it.
func (t *Ticket) Safe() bool {
	select {
	case <-t.done:
		return t.safe
	default:
		return false
	}
}

// Wait waits until the ticket is settled and returns Err. If the context ends first it returns the
// context's error, which says nothing of the frame.
func (t *Ticket) Wait(ctx context.Context) error {
	select {
	case <-t.done:
		return t.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (t *Ticket) settle(err error, safe bool) {
	if t.once.CompareAndSwap(false, true) {
		t.err, t.safe = err, safe
		close(t.done)
	}
}

// LostError says that a fifo or unordered frame did not reach a member.
type LostError struct {
	To  fabric.MemberID
	Err error
}

func (e *LostError) Error() string { return fmt.Sprintf("ordered: to %v: %v", e.To, e.Err) }

// Unwrap returns the port's reason.
func (e *LostError) Unwrap() error { return e.Err }
