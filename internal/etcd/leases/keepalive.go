package leases

import (
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	etcderrors "go.etcd.io/etcd/server/v3/etcdserver/errors"
	"go.etcd.io/etcd/server/v3/lease"

	"github.com/raftdv/dv/internal/base/chans"
)

const (
	// maxHoldUp is how long a renewal that takes etcd's own path can hold up the other requests of its stream.
	maxHoldUp = 200 * time.Millisecond
	// maxRepeatPause bounds the pause before a renewal that must wait is repeated. The pause begins at repeatPause
	// and doubles, because each attempt checks the client's permissions. The shortest TTL is usually 2 s.
	maxRepeatPause = 400 * time.Millisecond
	// maxWaitingLeases bounds the leases of a stream whose renewals are set aside. Once it is reached, further
	// requests wait.
	maxWaitingLeases = 16 * maxBatchLeases
)

// An Order says in which order a client accepts the responses on its stream.
type Order int

const (
	// RequestOrder is etcd's order. The requests behind a renewal that must wait are not answered before it, but
	// their leases are renewed again and again meanwhile.
	RequestOrder Order = iota
	// AnyOrder lets responses overtake a renewal that must wait.
	AnyOrder
)

// A Renewer renews leases for a [KeepAliveStream]. Its methods may be called concurrently.
type Renewer interface {
	// LeaseRenew is etcd's own renewal of one lease.
	LeaseRenew(context.Context, lease.LeaseID) (int64, error)
	// RenewBatch renews a prefix of the leases; see [Lessor.RenewBatch].
	RenewBatch(context.Context, []lease.LeaseID) ([]int64, error)
	// PrefersBatches reports whether even a single renewal should first be tried as a batch.
	PrefersBatches() bool
	// DVRevision returns the current revision, even during a defragmentation.
	DVRevision() int64
}

// A KeepAliveStream serves the renewals of a client's stream in batches.
//
// etcd's loop receives a request, renews the lease and sends the response, one request at a time.
// Whatever a renewal waits for is thus multiplied by the number of leases. A KeepAliveStream reads
// ahead of that loop and renews all requests that have arrived together. It gives the loop only
// requests whose results are ready. See docs/design/requests.md#renewal-batches.
//
// For each request, one goroutine must call Recv, Revision and LeaseRenew, in that order.
type KeepAliveStream struct {
	pb.Lease_LeaseKeepAliveServer
	server  Renewer
	order   Order
	timeout time.Duration
	queue   *renewalQueue
	ended   error // why no more requests will be taken from the queue, or nil

	ids       []lease.LeaseID // the requests that are answered next
	ttls      []int64         // the results of a prefix of ids
	err       error           // if not nil, the result of ids[0] instead
	renewedAt time.Time       // when those results were obtained
	revision  int64           // the revision before those results were obtained
	unbatched bool            // whether the rest of ids must be renewed one at a time

	waiting  map[lease.LeaseID]*wait // the leases whose renewals must wait
	pause    time.Duration           // the last pause before those renewals were repeated
	repeatAt time.Time               // when they are repeated next
}

// A wait describes a lease whose renewals must wait.
type wait struct {
	began    time.Time
	setAside int // the lease's requests that are not in KeepAliveStream.ids
}

// NewKeepAliveStream begins to read the requests of stream. The reading ends with the stream.
//
// A renewal that has had to wait for the given timeout fails with etcd's ErrTimeout. Otherwise its repetitions could
// keep the leases of a dead client alive indefinitely.
func NewKeepAliveStream(
	stream pb.Lease_LeaseKeepAliveServer, server Renewer, order Order, timeout time.Duration,
) *KeepAliveStream {
	queue := &renewalQueue{
		arrived: make(chan struct{}, 1),
		taken:   make(chan struct{}, 1),
	}
	go queue.fill(stream)

	return &KeepAliveStream{
		Lease_LeaseKeepAliveServer: stream,
		server:                     server,
		order:                      order,
		timeout:                    timeout,
		queue:                      queue,
	}
}

// Recv returns the next request that can be answered. It returns the stream's error, such as io.EOF, only after all
// requests that preceded the error.
func (s *KeepAliveStream) Recv() (*pb.LeaseKeepAliveRequest, error) {
	for {
		if err := s.awaitRequests(); err != nil {
			return nil, err
		}

		// The results age while a client does not read its responses.
		if len(s.ttls) == 0 || time.Since(s.renewedAt) > maxRenewalAge {
			s.revision = s.server.DVRevision()
			s.ttls, s.err = s.renew()
			s.renewedAt = time.Now()
		}

		if s.err == nil && s.ttls[0] == mustWait {
			s.err = s.postpone()
			if s.err == nil {
				continue
			}
		}
		return &pb.LeaseKeepAliveRequest{ID: int64(s.ids[0])}, nil
	}
}

// Revision returns the revision for the response to the current request. As in stock etcd, it is
// read before the renewal, so that no lease appears to be alive at a revision after its revocation.
func (s *KeepAliveStream) Revision() int64 { return s.revision }

// LeaseRenew returns the result of the current request, which is for the lease id.
func (s *KeepAliveStream) LeaseRenew(_ context.Context, id lease.LeaseID) (int64, error) {
	if s.err != nil {
		return -1, s.err
	}
	if w := s.waiting[id]; w != nil && w.setAside == 0 {
		delete(s.waiting, id)
	}

	ttl := s.ttls[0]
	s.advance()
	return ttl, nil
}

// advance drops the current request and its result.
func (s *KeepAliveStream) advance() {
	s.ids = s.ids[1:]
	s.ttls = s.ttls[1:]
}

// postpone arranges for the current request, which must wait, to be repeated. If it returns an error, that is the
// request's result.
func (s *KeepAliveStream) postpone() error {
	if len(s.waiting) == 0 {
		s.waiting = map[lease.LeaseID]*wait{}
		s.pause = repeatPause
		s.repeatAt = time.Now().Add(s.pause)
	}

	w := s.waiting[s.ids[0]]
	if w == nil {
		w = &wait{began: time.Now()}
		s.waiting[s.ids[0]] = w
	}
	if time.Since(w.began) >= s.timeout {
		return etcderrors.ErrTimeout
	}

	if s.order == AnyOrder {
		w.setAside++
		s.advance()
		return nil
	}

	if !chans.Await(s.Context(), time.After(time.Until(s.repeatAt))) {
		return etcderrors.ErrCanceled
	}
	s.ttls = nil
	s.gather()
	return nil
}

// awaitRequests returns nil when s.ids is not empty.
func (s *KeepAliveStream) awaitRequests() error {
	for len(s.ids) == 0 {
		s.unbatched = false
		s.gather()

		var repeat <-chan time.Time
		switch {
		case len(s.ids) > 0:
			return nil
		case len(s.waiting) > 0:
			repeat = time.After(time.Until(s.repeatAt))
		case s.ended != nil:
			return s.ended
		}

		select {
		case <-s.queue.arrived:
		case <-repeat:
		case <-s.Context().Done():
			return s.Context().Err()
		}
	}
	return nil
}

// gather adds the requests that have arrived to s.ids, and then those that are due to be repeated, unless it holds a
// whole batch already.
func (s *KeepAliveStream) gather() {
	hasRoom := len(s.ids) < maxBatchLeases
	if hasRoom && len(s.waiting) < maxWaitingLeases {
		var arrived []lease.LeaseID
		arrived, s.ended = s.queue.take()
		s.ids = append(s.ids, arrived...)
	}

	if len(s.waiting) == 0 || time.Now().Before(s.repeatAt) {
		return
	}
	s.pause = min(2*s.pause, maxRepeatPause)
	s.repeatAt = time.Now().Add(s.pause)

	// clientv3 repeats an unanswered request twice a second. One request for each lease suffices to find out.
	repeated := 0
	for id, w := range s.waiting {
		if hasRoom && w.setAside > 0 && repeated < maxBatchLeases {
			s.ids = append(s.ids, id)
			w.setAside--
			repeated++
		}
	}
}

// renew returns the results of at least the first request in s.ids, or its error.
func (s *KeepAliveStream) renew() ([]int64, error) {
	if !s.isAlone() || s.server.PrefersBatches() {
		ttls, err := s.renewBatch(s.Context())

		// etcd waits for the apply loop without polling, which is better while that holds up nothing else.
		leftToEtcd := len(ttls) == 0 || (s.isAlone() && ttls[0] == mustWait)
		if err != nil || !leftToEtcd {
			return ttls, err
		}
	}

	// etcd itself handles whatever a batch leaves out, with its own waits, retries and errors.
	if s.unbatched {
		return s.renewAlone(s.Context(), s.ids[0])
	}
	return s.renewFirst()
}

// isAlone reports whether the current request is the only one, and is not known to have to wait.
func (s *KeepAliveStream) isAlone() bool { return len(s.ids) == 1 && len(s.waiting) == 0 }

// renewBatch returns the results of a prefix of s.ids, which is empty if the batch has failed.
func (s *KeepAliveStream) renewBatch(ctx context.Context) ([]int64, error) {
	if s.unbatched {
		return nil, nil
	}

	ttls, err := s.server.RenewBatch(ctx, s.ids[:min(len(s.ids), maxBatchLeases)])
	if errors.Is(err, errNoBatches) {
		s.unbatched = true
		return nil, nil
	}
	return ttls, err
}

// renewFirst has etcd renew the first lease in s.ids. If that is slow and further requests have arrived, it also
// tries a batch of them all, and returns whichever results come first.
func (s *KeepAliveStream) renewFirst() ([]int64, error) {
	ctx, cancel := context.WithCancel(s.Context())
	defer cancel()

	var (
		ttls []int64
		err  error
		done = make(chan struct{}) // closed when ttls and err are set
	)
	id := s.ids[0]
	go func() {
		ttls, err = s.renewAlone(ctx, id)
		close(done)
		cancel()
	}()

	for chans.AwaitUnless(done, time.After(maxHoldUp)) {
		s.gather()
		if s.isAlone() {
			continue
		}

		// If the batch fails, etcd's renewal chooses the error.
		if results, _ := s.renewBatch(ctx); len(results) > 0 {
			return results, nil
		}
	}
	return ttls, err
}

// renewAlone is etcd's own renewal, with the results of a batch.
func (s *KeepAliveStream) renewAlone(ctx context.Context, id lease.LeaseID) ([]int64, error) {
	ttl, err := s.server.LeaseRenew(ctx, id)
	if errors.Is(err, lease.ErrLeaseNotFound) {
		return []int64{0}, nil
	}
	return []int64{ttl}, err
}
