package survey

import (
	"context"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/raftdv/status"
)

// A source is an endpoint, with a request for each part of an Answer.
type source struct {
	state   request[[]status.Member]
	list    request[*pb.MemberListResponse]
	status  request[*pb.StatusResponse]
	metrics request[Metrics]

	// These fields are guarded by Collector.mu.
	conn     *grpc.ClientConn // nil until it is needed
	usefulAt time.Time        // when conn was created, or the endpoint last answered
}

// connect returns the source and the connection for an endpoint.
func (c *Collector) connect(endpoint string) (*source, *grpc.ClientConn, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	s := c.sources[endpoint]
	if s == nil {
		s = new(source)
		c.sources[endpoint] = s
	}

	if s.conn == nil {
		conn, err := c.client.Dial(endpoint)
		if err != nil {
			return nil, nil, err
		}
		s.conn = conn
		s.usefulAt = time.Now()
	}
	return s, s.conn, nil
}

// disconnectFailed closes the connections that have failed or stay silent, so that a member that returns does not
// have to wait for the backoff of gRPC or TCP. It forgets the endpoints that were not asked.
func (c *Collector) disconnectFailed(answers []Answer) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for endpoint, s := range c.sources {
		i := slices.IndexFunc(answers, func(a Answer) bool { return a.Endpoint == endpoint })
		if i < 0 {
			delete(c.sources, endpoint)
		} else if answers[i].Err == nil {
			s.usefulAt = time.Now()
		}

		if s.conn == nil {
			continue
		}
		isSilent := time.Since(s.usefulAt) > c.polling.limit
		if i < 0 || isSilent || s.conn.GetState() == connectivity.TransientFailure {
			s.conn.Close()
			s.conn = nil
		}
	}
}

// A request is a call that each round makes to an endpoint.
type request[T any] struct {
	mu      sync.Mutex // held during get, because the user may give an endpoint twice
	running *call[T]
	late    *call[T] // the last call, if it has outlasted its round
}

// A call is one use of a request. Its result is valid once done is closed.
type call[T any] struct {
	began time.Time
	done  chan struct{}
	value T
	err   error
}

// get returns the result of send. In a round that polls, the call goes on if it outlasts the round. Its result
// then stands in for the next one, so a slow member is heard without being waited for.
func (q *request[T]) get(r *round, send func(context.Context) (T, error)) (T, error) {
	if !r.polls {
		return send(r.ctx)
	}

	q.mu.Lock()
	defer q.mu.Unlock()
	if q.running != nil {
		if !chans.Await(r.ctx, q.running.done) {
			return q.standIn(r)
		}
		q.late = q.running
	}

	own := &call[T]{began: time.Now(), done: make(chan struct{})}
	q.running = own
	r.background.Go(func() {
		defer close(own.done)
		ctx, cancel := context.WithTimeout(r.withToken(r.lifetime), r.limit)
		defer cancel()
		own.value, own.err = send(ctx)
	})

	if !chans.Await(r.ctx, own.done) {
		return q.standIn(r)
	}
	q.running = nil
	q.late = nil
	return own.value, own.err
}

// standIn returns the result of the last late call, unless that began longer ago than a round may last.
func (q *request[T]) standIn(r *round) (value T, err error) {
	if q.late == nil || time.Since(q.late.began) > r.limit {
		return value, context.Cause(r.ctx)
	}
	return q.late.value, q.late.err
}
