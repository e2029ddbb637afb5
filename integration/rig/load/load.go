package load

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/raftdv/dv/integration/rig/task"
)

// An Op sends one request. It returns the raft term of the response, or 0 if that is of no interest.
type Op func(context.Context) (term uint64, err error)

// A Result is the outcome of one request.
type Result struct {
	// Client is the index of the client that sent the request.
	Client int
	Begun  time.Time
	Done   time.Time
	Term   uint64
	Err    error
}

// Latency returns the time that the request took to succeed or to fail.
func (r Result) Latency() time.Duration {
	return r.Done.Sub(r.Begun)
}

// Do sends one request with the given timeout.
func (op Op) Do(ctx context.Context, timeout time.Duration) Result {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	r := Result{Begun: time.Now()}
	r.Term, r.Err = op(ctx)
	r.Done = time.Now()
	return r
}

// Requests summarizes the completed requests of a load.
type Requests struct {
	Sent   int `json:"sent"`
	Failed int `json:"failed"`
	// Slowest is the longest time that a request took to succeed or to fail.
	Slowest time.Duration `json:"slowest"`
}

func (r Requests) String() string {
	slowest := r.Slowest.Round(time.Millisecond)
	return fmt.Sprintf("%d of %d requests failed, the slowest took %v", r.Failed, r.Sent, slowest)
}

// A Loop describes a load that runs until it is stopped.
type Loop interface {
	// Start starts the load. If observe is not nil, it is called concurrently with the result of
	// every request. Canceling ctx stops the load and interrupts its requests. An interrupted
	// request is neither counted nor observed.
	Start(ctx context.Context, observe func(Result)) *Load
}

// A Load is a running Loop. It is safe for concurrent use.
type Load struct {
	clients []Op
	timeout time.Duration
	observe func(Result)

	stop     context.CancelFunc
	starting sync.WaitGroup // the clients of a closed loop that are in their first request
	running  sync.WaitGroup

	mu       sync.Mutex // guards requests
	requests Requests
}

// Stop prevents further requests. It does not wait for those in flight.
func (l *Load) Stop() { l.stop() }

// Wait waits until the load has ended and no request is in flight.
func (l *Load) Wait() { l.running.Wait() }

// Finish stops the load, waits for it, and summarizes its requests. It may be called repeatedly.
func (l *Load) Finish() Requests {
	l.Stop()
	l.Wait()
	return l.Requests()
}

// Requests summarizes the requests that have completed so far.
func (l *Load) Requests() Requests {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.requests
}

// send sends one request of a client and accounts for it.
func (l *Load) send(ctx context.Context, client int) Result {
	r := l.clients[client].Do(ctx, l.timeout)
	r.Client = client
	if r.Err != nil && ctx.Err() != nil {
		// The end of the load has caused this error, so it says nothing about the cluster.
		return r
	}

	l.count(r)
	if l.observe != nil {
		l.observe(r)
	}
	return r
}

func (l *Load) count(r Result) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.requests.Sent++
	l.requests.Slowest = max(l.requests.Slowest, r.Latency())
	if r.Err != nil {
		l.requests.Failed++
	}
}

// Closed is a loop in which each client has at most one request in flight.
type Closed struct {
	Clients []Op
	// Timeout bounds each request. It is required.
	Timeout time.Duration
	// Think is a client's pause after a request that succeeded.
	Think time.Duration
	// Backoff is a client's pause after a request that failed.
	Backoff time.Duration
	// Drain lets the requests in flight complete after [Load.Stop], which otherwise interrupts them.
	Drain bool
	// Until, if not nil, ends a client after the first request for which it returns true.
	Until func(Result) bool
}

// Start implements [Loop].
func (c Closed) Start(ctx context.Context, observe func(Result)) *Load {
	running, stop := context.WithCancel(ctx)
	requestCtx := running
	if c.Drain {
		requestCtx = ctx
	}

	l := &Load{clients: c.Clients, timeout: c.Timeout, observe: observe, stop: stop}
	l.starting.Add(len(c.Clients))
	for client := range c.Clients {
		l.running.Go(func() {
			last := l.send(requestCtx, client)
			l.starting.Done()

			for c.awaitNext(running, last) {
				last = l.send(requestCtx, client)
			}
		})
	}
	return l
}

// awaitNext waits until a client's next request is due. It returns false if there is none.
func (c Closed) awaitNext(ctx context.Context, last Result) bool {
	if c.Until != nil && c.Until(last) {
		return false
	}

	if last.Err != nil {
		return task.Sleep(ctx, c.Backoff)
	}
	return task.Sleep(ctx, c.Think)
}

// Open is a loop that starts requests without waiting for earlier ones. All fields are required.
type Open struct {
	// Clients must be safe for concurrent use.
	Clients []Op
	// Timeout bounds each request.
	Timeout time.Duration
	// MaxInFlight is the number of requests in flight at which further ones are skipped.
	MaxInFlight int
	// Next returns the client whose request is due now, and the time until the next one is due.
	Next func() (client int, wait time.Duration)
}

// Start implements [Loop].
func (o Open) Start(ctx context.Context, observe func(Result)) *Load {
	ctx, stop := context.WithCancel(ctx)
	l := &Load{clients: o.Clients, timeout: o.Timeout, observe: observe, stop: stop}
	l.running.Go(func() { o.run(ctx, l) })
	return l
}

func (o Open) run(ctx context.Context, l *Load) {
	inFlight := make(chan struct{}, o.MaxInFlight)
	due := time.Now()
	for ctx.Err() == nil {
		client, wait := o.Next()
		select {
		case inFlight <- struct{}{}:
			l.running.Go(func() {
				l.send(ctx, client)
				<-inFlight
			})
		default:
		}

		// The schedule is absolute, so that late timers do not lower the rate.
		due = due.Add(wait)
		task.Sleep(ctx, time.Until(due))
	}
}
