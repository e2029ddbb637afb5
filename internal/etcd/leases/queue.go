package leases

import (
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/lease"

	"github.com/raftdv/dv/internal/base/chans"
)

// A renewalQueue holds up to maxBatchLeases requests of one stream. Unlike a channel, it takes
// almost no memory for the many streams that carry a single lease.
type renewalQueue struct {
	arrived chan struct{} // signaled when ids or err has changed
	taken   chan struct{} // signaled when ids has been emptied

	mu  sync.Mutex // guards the fields below
	ids []lease.LeaseID
	err error // why the stream ended
}

// fill moves the requests of stream to the queue until the stream ends.
func (q *renewalQueue) fill(stream pb.Lease_LeaseKeepAliveServer) {
	for {
		request, err := q.receive(stream)

		q.mu.Lock()
		q.err = err
		if err == nil {
			q.ids = append(q.ids, lease.LeaseID(request.GetID()))
		}
		q.mu.Unlock()

		chans.Signal(q.arrived)
		if err != nil {
			return
		}
	}
}

// receive waits for room in the queue, and then for a request.
func (q *renewalQueue) receive(stream pb.Lease_LeaseKeepAliveServer) (*pb.LeaseKeepAliveRequest, error) {
	for q.full() {
		if !chans.Await(stream.Context(), q.taken) {
			return nil, stream.Context().Err()
		}
	}
	return stream.Recv()
}

func (q *renewalQueue) full() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.ids) >= maxBatchLeases
}

// take returns all requests that are queued, without waiting. If no more will follow, it also returns the reason.
func (q *renewalQueue) take() ([]lease.LeaseID, error) {
	q.mu.Lock()
	defer q.mu.Unlock()

	ids := q.ids
	q.ids = nil
	chans.Signal(q.taken)
	return ids, q.err
}
