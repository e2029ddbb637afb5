package ordered

import (
	"context"
	"errors"
	"fmt"

	"github.com/raftdv/dv/internal/order/endpoint"
)

// Leave finishes the member's work and then closes the group. From its start, calls that send fail with
// ErrClosed. Leave waits until
//
//   - all tickets have completed,
//   - the other members have received everything that the member has produced and sealed,
//   - the member is not sending the state to a joiner, and
//   - in a volatile group with state transfer, another member has the state, and has not begun to
//     leave before this one.
//
// The application must keep calling Receive meanwhile. The member remains a voter; see RemoveVoter.
//
// Leave gives up when ctx is done, or when the member has been unable to take part in a view for
// StallAfter, because it hears no majority or is stalled itself. That is the case for the last
// one if all members leave. It then closes the group anyway, and returns an error that says what was
// unfinished and may wrap ErrLastCopy, ErrUnsent or the context's error.
func (g *Group) Leave(ctx context.Context) error {
	var unfinished error
	err := g.await(ctx, &g.blockedCalls, func(endpoint.Instant) error {
		g.service.departure.begun = true
		unfinished = g.checkFinished()
		if unfinished != nil && !g.service.departure.isAlone() {
			return errUnfinished
		}
		return nil
	})

	closeErr := g.Close() // After this, nothing else accesses unfinished.
	if errors.Is(err, ErrClosed) {
		return errors.Join(err, closeErr)
	}
	if err != nil {
		err = ctx.Err()
	}
	return errors.Join(err, unfinished, closeErr)
}

// errUnfinished makes await repeat the check of Leave.
var errUnfinished = fmt.Errorf("%w: the member's work is unfinished", ErrBusy)

// checkFinished returns an error while the application or other members depend on the local member.
func (g *Group) checkFinished() error {
	if n := len(g.tickets) + len(g.directTickets); n > 0 {
		return fmt.Errorf("ordered: %d tickets had not completed", n)
	}
	return g.service.departure.checkFinished()
}
