package leases

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	etcderrors "go.etcd.io/etcd/server/v3/etcdserver/errors"
	"go.etcd.io/etcd/server/v3/lease"

	"github.com/raftdv/dv/internal/base/chans"
)

const waitTimeout = time.Hour

// A stalledRenewer is a leader that has not applied the revocations of the leases with negative IDs. It answers the
// others with their IDs as their TTLs.
type stalledRenewer struct {
	applied   chan struct{} // closed when the revocations are applied
	stock     bool          // whether batches are unavailable
	renewedAt sync.Map
}

func (*stalledRenewer) DVRevision() int64 { return 1 }

func (r *stalledRenewer) PrefersBatches() bool { return !r.stock }

func (r *stalledRenewer) LeaseRenew(ctx context.Context, id lease.LeaseID) (int64, error) {
	if id > 0 {
		return r.result(id), nil
	}
	if !chans.Await(ctx, r.applied) {
		return -1, ctx.Err()
	}
	return -1, lease.ErrLeaseNotFound
}

func (r *stalledRenewer) RenewBatch(_ context.Context, ids []lease.LeaseID) (ttls []int64, _ error) {
	switch {
	case r.stock:
		return nil, errNoBatches
	case len(ids) > maxBatchLeases:
		return nil, errors.New("the batch is too long")
	}

	for _, id := range ids {
		ttls = append(ttls, r.result(id))
	}
	return ttls, nil
}

func (r *stalledRenewer) result(id lease.LeaseID) int64 {
	switch {
	case id > 0:
		r.renewedAt.Store(id, time.Now())
		return int64(id)
	case chans.IsClosed(r.applied):
		return 0
	}
	return mustWait
}

// A conversation is a client's stream to a stalledRenewer, which is served as by etcd's loop.
type conversation struct {
	pb.Lease_LeaseKeepAliveServer
	t        *testing.T
	server   stalledRenewer
	requests chan int64

	mu       sync.Mutex // guards the fields below
	answered []int64    // the leases of the responses
	ended    error
}

func converse(t *testing.T, order Order) *conversation {
	c := &conversation{t: t, requests: make(chan int64, 2*maxWaitingLeases)}
	c.server.applied = make(chan struct{})

	go func() {
		err := c.serve(NewKeepAliveStream(c, &c.server, order, waitTimeout))
		c.mu.Lock()
		defer c.mu.Unlock()
		c.ended = err
	}()
	return c
}

func (c *conversation) serve(s *KeepAliveStream) error {
	for {
		request, err := s.Recv()
		if err != nil {
			return err
		}

		id := request.GetID()
		ttl, err := s.LeaseRenew(c.Context(), lease.LeaseID(id))
		if err != nil {
			return err
		}
		if ttl != max(id, 0) {
			c.t.Errorf("LeaseRenew(%d) = %d, want the result of that lease", id, ttl)
		}

		c.mu.Lock()
		c.answered = append(c.answered, id)
		c.mu.Unlock()
	}
}

func (c *conversation) Context() context.Context { return c.t.Context() }

func (c *conversation) Recv() (*pb.LeaseKeepAliveRequest, error) {
	select {
	case id, open := <-c.requests:
		if !open {
			return nil, io.EOF
		}
		return &pb.LeaseKeepAliveRequest{ID: id}, nil
	case <-c.Context().Done():
		return nil, c.Context().Err()
	}
}

func (c *conversation) send(ids ...int64) {
	for _, id := range ids {
		c.requests <- id
	}
	synctest.Wait()
}

// after returns the responses that have arrived after d, except those that it has returned before, and the error that
// has ended the stream.
func (c *conversation) after(d time.Duration) ([]int64, error) {
	time.Sleep(d)
	synctest.Wait()

	c.mu.Lock()
	defer c.mu.Unlock()
	answered := c.answered
	c.answered = nil
	return answered, c.ended
}

func (c *conversation) expect(d time.Duration, want ...int64) {
	c.t.Helper()
	if got, err := c.after(d); !slices.Equal(got, want) || err != nil {
		c.t.Fatalf("got responses for %v and the error %v, want responses for %v", got, err, want)
	}
}

func TestResponsesOvertakeARenewalThatMustWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := converse(t, AnyOrder)

		// The first request is alone, and takes etcd's path.
		c.send(-1)
		c.send(1)
		c.expect(maxHoldUp, 1)

		for range 3 {
			c.send(-1)
			c.send(2, 3)
			c.expect(0, 2, 3)
			c.expect(time.Minute)
		}

		// Every request is answered before the stream ends.
		close(c.requests)
		c.expect(time.Minute)
		close(c.server.applied)
		if got, err := c.after(4 * maxRepeatPause); !slices.Equal(got, []int64{-1, -1, -1, -1}) || !errors.Is(err, io.EOF) {
			t.Errorf("got responses for %v and the error %v, want four responses and io.EOF", got, err)
		}
	})
}

func TestLeasesBehindARenewalThatMustWaitAreRenewedButAnsweredInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := converse(t, RequestOrder)
		c.send(1, -1)
		c.expect(time.Minute, 1)

		for id := range lease.LeaseID(3) {
			c.send(int64(id + 1))
			c.expect(time.Minute)
			if at, ok := c.server.renewedAt.Load(id + 1); !ok || time.Since(at.(time.Time)) > maxRepeatPause {
				t.Errorf("lease %d was last renewed at %v, and it is %v", id+1, at, time.Now())
			}
		}

		close(c.server.applied)
		c.expect(maxRepeatPause, -1, 1, 2, 3)
	})
}

func TestRenewalThatMustWaitTimesOut(t *testing.T) {
	for _, order := range []Order{RequestOrder, AnyOrder} {
		synctest.Test(t, func(t *testing.T) {
			c := converse(t, order)
			c.send(-1, -2)
			c.expect(waitTimeout - time.Second)
			if got, err := c.after(2 * time.Second); len(got) > 0 || !errors.Is(err, etcderrors.ErrTimeout) {
				t.Errorf("order %d: got responses for %v and the error %v, want ErrTimeout", order, got, err)
			}
		})
	}
}

func TestSlowRenewalAtStockLeaderIsNotAbandoned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := converse(t, AnyOrder)
		c.server.stock = true
		c.send(-1)
		c.send(1, 2)
		c.expect(time.Minute)

		close(c.server.applied)
		c.expect(0, -1, 1, 2)
	})
}

func TestStreamSetsBoundedNumberOfLeasesAside(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := converse(t, AnyOrder)
		var ids []int64
		for id := range int64(maxWaitingLeases + 3*maxBatchLeases) {
			ids = append(ids, -1-id)
		}

		// More than a batch of waiting leases holds up no other.
		c.send(ids[:2*maxBatchLeases]...)
		c.send(1)
		c.expect(maxHoldUp, 1)

		c.send(ids[2*maxBatchLeases:]...)
		c.expect(time.Second)
		if len(c.requests) == 0 {
			t.Error("all requests were read, want the stream to stop at its bound")
		}

		close(c.server.applied)
		if got, err := c.after(time.Minute); len(got) != len(ids) || err != nil {
			t.Errorf("got %d responses and the error %v, want %d responses", len(got), err, len(ids))
		}
	})
}
