package ordered

import (
	"context"
	"fmt"

	"github.com/raftdv/dv/internal/order/endpoint"
)

// Query asks all members a question, including the local one, and waits for their replies. The
// question has at most MaxMessage bytes. It takes a position in the total order, and each member calls
// Config.Answer after it has applied exactly the messages before that position. The replies
// therefore describe one state of the group, which includes every message that was acknowledged
// before the call. If the members divide the work, this is Derecho's atomic MapReduce (Jha et al.,
// ACM TOCS 2019). A member that is still joining, and so lacks the state, does not reply.
//
// Query waits for a view like Send. If the local member is excluded meanwhile, it asks again when the
// member has returned. A member that has stopped receiving is excluded after a few times StallAfter,
// and is then listed in Replies.Left. One that is running Snapshot or Restore delays the query. At most
// 64 queries of a member are in progress; further calls wait. Query must not be called from the
// goroutine that calls Receive.
//
// The error wraps ErrAnswer, ErrTooLarge, ErrClosed or the context's error.
func (g *Group) Query(ctx context.Context, body []byte) (Replies, error) {
	if err := g.checkSize(body); err != nil {
		return Replies{}, err
	}

	for {
		done := make(chan *openQuery, 1)
		err := g.await(ctx, &g.blockedCalls, func(now endpoint.Instant) error {
			return g.service.ask(now, body, func(q *openQuery) { done <- q })
		})
		if err != nil {
			return Replies{}, err
		}

		select {
		case q := <-done:
			if q.err != errAskerExcluded {
				return q.replies, q.err
			}
		case <-g.stop:
			return Replies{}, g.explainClosed(ErrClosed)
		case <-ctx.Done():
			return Replies{}, ctx.Err()
		}
	}
}

// answer passes a query to the application, and sends its reply.
func (g *Group) answer(e event) {
	var body []byte
	var failure string
	if g.cfg.Answer == nil {
		failure = "set Config.Answer on all members"
	} else {
		body = g.cfg.Answer(*e.query)
	}
	if len(body) > MaxMessage {
		failure = fmt.Sprintf("its reply of %d bytes exceeds the limit of %d", len(body), MaxMessage)
		body = nil
	}

	// Wait until the reply has been copied, because the application may reuse its memory. The only
	// error is that the group is closed.
	_ = g.loop.do(func(endpoint.Instant) error {
		g.service.queries.reply(&e, body, failure)
		return nil
	})
}
