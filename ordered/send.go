package ordered

import (
	"cmp"
	"context"
	"fmt"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// overhead is the maximum size of the header that the group adds to a message.
const overhead = 64

// Send sends a message in total order to all members of the view, including the local one. The
// class must be fabric.ClassAgreed or fabric.ClassSafe. Send copies body, which has at most
// MaxMessage bytes. It returns when the message is on its way, and the ticket reports the outcome.
//
// Send waits while the member is in no view, while the view is changing, and while slow receivers keep
// the window full. Waiting calls are served in order. Since the local application is one of the
// receivers, the goroutine that calls Receive should use TrySend instead.
//
// The error wraps ErrTooLarge, ErrClass, ErrClosed or the context's error. No member then receives
// the message.
func (g *Group) Send(ctx context.Context, class fabric.Class, body []byte) (*Ticket, error) {
	return g.send(class, body, func(try attempt) error { return g.await(ctx, &g.blockedSends, try) })
}

// TrySend is like Send, but does not wait. It fails instead with an error that wraps ErrBusy or
// ErrNotReady.
func (g *Group) TrySend(class fabric.Class, body []byte) (*Ticket, error) {
	return g.send(class, body, g.loop.do)
}

// send implements Send and TrySend, which differ in how they run the attempt.
func (g *Group) send(class fabric.Class, body []byte, run func(try attempt) error) (*Ticket, error) {
	if err := cmp.Or(endpoint.CheckClass(class), g.checkSize(body)); err != nil {
		return nil, err
	}

	t := newTicket(1)
	err := run(func(now endpoint.Instant) error {
		seq, err := g.service.send(now, class, body)
		if err == nil {
			g.track(t, g.service.self, seq)
			g.postponement.countSent(len(body))
		}
		return err
	})
	if err != nil {
		return nil, g.explainClosed(err)
	}
	return t, nil
}

// checkSize returns ErrTooLarge if body does not fit in one ordered frame.
func (g *Group) checkSize(body []byte) error {
	if most := min(MaxMessage, g.port.Capabilities().MaxFrame-overhead); len(body) > most {
		return fmt.Errorf("%w: %d bytes exceed the limit of %d; use SendLarge", ErrTooLarge, len(body), most)
	}
	return nil
}

// track associates a ticket with the ordered message that the local member has just sent.
func (g *Group) track(t *Ticket, from viewchange.Instance, seq uint64) {
	t.id = MessageID{from: from, seq: seq}
	g.tickets[ownFrame{generation: from.Generation, seq: seq}] = t
}

// settleTickets completes the outstanding sends whose outcome is known. A send fails with ErrUncertain
// when the member is excluded from the view.
func (g *Group) settleTickets(out *serviceOutput) {
	for _, ack := range out.acknowledged {
		if t := g.tickets[ack.frame]; t != nil {
			t.settle(nil, ack.safe)
			delete(g.tickets, ack.frame)
		}
	}

	self := g.endpoint.ViewChange().Self()
	for i := range out.reached {
		if in := out.reached[i].View; in == nil || in.Stayed {
			continue
		}

		// Frames of the new instance are not affected by the exclusion.
		for n, t := range g.tickets {
			if n.generation < self.Generation {
				t.settle(ErrUncertain, false)
				delete(g.tickets, n)
			}
		}
	}
}
