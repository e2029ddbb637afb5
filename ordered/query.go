package ordered

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/barrier"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// maxQueries bounds the queries of one member that are waiting for replies.
const maxQueries = 64

// A Query is a question that Group.Query has put to all members. See GroupConfig.Answer.
type Query struct {
	// From is the member that asks.
	From fabric.MemberID
	// Body must not be modified.
	Body []byte
	// Members lists the members that answer, in ascending order. It is the same on all of them, so they
	// can use it to divide the work. It includes the whole view, except for members that are waiting
	// for the state.
	Members []fabric.MemberID
}

// Replies is the result of Group.Query.
type Replies struct {
	// Bodies holds the reply of each member that has answered, which always includes the local one.
	Bodies map[fabric.MemberID][]byte
	// Left lists, in ascending order, the members of Query.Members that left the view before their
	// reply arrived. If it is empty, Bodies is complete.
	Left []fabric.MemberID
}

// ErrAnswer is returned by Query if a member has no Answer function, or if its reply is too large.
var ErrAnswer = errors.New("ordered: a member cannot answer")

// errAskerExcluded ends the queries of a member that has been excluded from the view.
var errAskerExcluded = errors.New("ordered: the member was excluded during its query")

// Query asks all members a question, including the local one, and waits for their replies. The
// question has at most MaxMessage bytes. It takes a position in the total order, and each member calls
// GroupConfig.Answer after it has applied exactly the messages before that position. The replies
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
func (g *Group) answer(e Event) {
	var body []byte
	var failure string
	if g.cfg.Answer == nil {
		failure = "set GroupConfig.Answer on all members"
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
		g.service.reply(&e, body, failure)
		return nil
	})
}

// An openQuery is a query of the local member.
type openQuery struct {
	seq       uint64
	askedAt   time.Duration
	delivered bool
	waiting   []barrier.Instance // members whose reply has not arrived
	done      func(*openQuery)

	replies Replies
	err     error
}

// ask sends a query, and calls done when it has ended.
func (s *service) ask(now endpoint.Instant, body []byte, done func(*openQuery)) error {
	s.now = now
	if len(s.queries) >= maxQueries {
		return fmt.Errorf("%w: %d queries are waiting for replies", ErrWindowFull, len(s.queries))
	}

	// A member could deliver an agreed message after one that the cut later omits, and its reply would
	// then describe another state than the other replies.
	seq, err := s.sendBody(fabric.ClassSafe, kindQuery, body)
	if err != nil {
		return err
	}

	s.queries = append(s.queries, &openQuery{
		seq:     seq,
		askedAt: now.Mono,
		waiting: slices.Clone(s.view.Members),
		done:    done,
		replies: Replies{Bodies: map[fabric.MemberID][]byte{}},
	})
	return nil
}

func (s *service) query(seq uint64) *openQuery {
	for _, q := range s.queries {
		if q.seq == seq {
			return q
		}
	}
	return nil
}

// applyQuery passes the query e to the application, unless the local member is a joiner.
func (s *service) applyQuery(e *Event, body []byte) {
	if s.state.joining {
		return
	}

	if q := s.query(e.Seq); q != nil && e.From == s.self {
		q.delivered = true
		q.waiting = slices.DeleteFunc(q.waiting, func(m barrier.Instance) bool {
			return isJoiner(s.state.joiners, m.Member)
		})
	}

	query := &Query{From: e.From.Member, Body: body, Members: s.currentMembers()}
	s.backlog.add(&Event{From: e.From, Seq: e.Seq, Body: body, query: query})
}

// reply sends the application's reply to the query e, or the reason why there is none.
func (s *service) reply(e *Event, body []byte, failure string) {
	c := s.channel(e.From)
	if c == nil {
		return // One of the two members has left the view.
	}

	header := appendUints(make([]byte, recordHeader), recordReply, e.Seq)
	header = appendBytes(header, failure)
	c.writeRecord(header, body)
	c.replies += len(header) + len(body)
}

// applyReply processes the rest of a record of the kind recordReply.
func (s *service) applyReply(from barrier.Instance, d *decoder) {
	q := s.query(d.Uvarint())
	failure := d.bytes()
	if q == nil || !slices.Contains(q.waiting, from) {
		return // The query was put to an earlier instance of the member.
	}

	q.waiting = slices.DeleteFunc(q.waiting, func(m barrier.Instance) bool { return m == from })
	if len(failure) > 0 {
		q.err = fmt.Errorf("%w: member %v: %s", ErrAnswer, from.Member, failure)
		return
	}
	q.replies.Bodies[from.Member] = d.Rest()
}

// retainQueries stops waiting for instances that are not among members.
func (s *service) retainQueries(members []barrier.Instance) {
	for _, q := range s.queries {
		if !slices.Contains(members, s.self) {
			q.err = errAskerExcluded
			q.delivered = true
		}

		var waiting []barrier.Instance
		for _, m := range q.waiting {
			if slices.Contains(members, m) {
				waiting = append(waiting, m)
			} else {
				q.replies.Left = append(q.replies.Left, m.Member)
			}
		}
		q.waiting = waiting
	}

	// The numbers of the next instance's queries start again.
	s.endQueries()
}

// runQueries ends the queries that are complete, and probes the members that delay the others.
func (s *service) runQueries() {
	s.endQueries()
	for _, q := range s.queries {
		if q.delivered && s.now.Mono-q.askedAt >= s.endpoint.Config().StallAfter {
			s.probe(memberIDs(q.waiting)...)
		}
	}
}

func (s *service) endQueries() {
	s.queries = slices.DeleteFunc(s.queries, func(q *openQuery) bool {
		if !q.delivered || len(q.waiting) > 0 {
			return false
		}

		slices.Sort(q.replies.Left)
		q.done(q)
		return true
	})
}
