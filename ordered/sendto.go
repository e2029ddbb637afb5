package ordered

import (
	"errors"
	"fmt"
	"slices"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// SendTo sends a message to the given members, independently of views. The class must be
// fabric.ClassFIFO or fabric.ClassUnordered. A lost message is reported by the returned Ticket and
// is not retransmitted. SendTo copies body.
func (g *Group) SendTo(to []fabric.MemberID, class fabric.Class, body []byte) (*Ticket, error) {
	if class != fabric.ClassFIFO && class != fabric.ClassUnordered {
		return nil, fmt.Errorf("%w: messages of class %v go to all members, so use Send instead of SendTo",
			ErrClass, class)
	}
	if most := g.port.Capabilities().MaxFrame; len(body) > most {
		return nil, fmt.Errorf("%w: %d bytes exceed the limit of %d", ErrTooLarge, len(body), most)
	}

	for i, id := range to {
		if id == 0 || slices.Contains(to[:i], id) {
			return nil, fmt.Errorf("%w: member ID %v is zero or is listed twice", ErrDestination, id)
		}
	}
	if len(to) == 0 {
		return nil, fmt.Errorf("%w: the list is empty", ErrDestination)
	}

	t := newTicket(len(to))
	return t, g.loop.do(func(endpoint.Instant) error { return g.sendTo(to, class, body, t) })
}

func (g *Group) sendTo(to []fabric.MemberID, class fabric.Class, body []byte, t *Ticket) error {
	// The port reports all outcomes to one handler, so share the driver's sequence of tickets.
	ticket := g.driver.NextTicket()
	g.directTickets[ticket] = t

	stream := &g.streams[class-fabric.ClassUnordered]
	*stream++
	err := g.port.Send([]fabric.Outgoing{{
		To:     to,
		Body:   body,
		Lane:   fabric.LaneControl,
		Class:  class,
		Stream: *stream,
		Ticket: ticket,
	}})
	refused, _ := errors.AsType[*fabric.SendError](err)
	if refused == nil {
		return err
	}

	// The frame may still reach other destinations, so refusals are reported by the ticket.
	for _, f := range refused.Refused {
		t.lost(f.To, f.Err)
	}
	g.finish(ticket)
	return nil
}

// resolved processes the outcome of a frame for one destination.
func (g *Group) resolved(now endpoint.Instant, r *fabric.Resolution) {
	t := g.directTickets[r.Ticket]
	if t == nil {
		g.driver.Settle(now, r.To, r.Ticket, !r.Acked())
		return
	}

	if r.Acked() {
		t.outstanding--
	} else {
		t.lost(r.To, r.Err)
	}
	g.finish(r.Ticket)
}

// finish reports the outcome of a FIFO or unordered send to the application once every destination
// has a result.
func (g *Group) finish(ticket uint64) {
	if t := g.directTickets[ticket]; t.outstanding <= 0 {
		delete(g.directTickets, ticket)
		t.settle(t.err, false)
	}
}
