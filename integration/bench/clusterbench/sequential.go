package clusterbench

import (
	"context"
	"fmt"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/ledger"
)

const (
	// DefaultDeadline is the request deadline of the clients that send one request at a time. It
	// exceeds etcd's request timeout of 7 s, so the client sees what the server does with a request
	// that hangs.
	DefaultDeadline = 10 * time.Second
	// thinkTime is the pause between the requests of a sequential client. It is shorter than any
	// failover, so every failover affects a request.
	thinkTime = 5 * time.Millisecond
)

// Requests summarizes what sequential clients experienced. Such a client sends one request at a time
// and waits for the response, as most programs do.
type Requests struct {
	Sent, Failed int
	// Slowest is the longest time that a request took to succeed or to fail.
	Slowest time.Duration
}

func (r Requests) String() string {
	return fmt.Sprintf("%d of %d requests failed, the slowest took %v", r.Failed, r.Sent, r.Slowest.Round(time.Millisecond))
}

// sequentialClients runs two clients per member. One writes, and the other reads linearizably.
type sequentialClients struct {
	stop    context.CancelFunc // prevents new requests but lets running ones finish
	running sync.WaitGroup

	mu       sync.Mutex // guards requests
	requests Requests
}

// startSequential starts the clients, and returns when each has finished its first request.
// Canceling ctx interrupts their requests.
func startSequential(ctx context.Context, kvs []clientv3.KV, deadline time.Duration, l *ledger.Ledger) *sequentialClients {
	sending, stop := context.WithCancel(ctx)
	c := &sequentialClients{stop: stop}
	var started sync.WaitGroup
	for _, kv := range kvs {
		write := func(ctx context.Context) error { _, err := l.Put(ctx, kv, newKey(), 1); return err }
		read := func(ctx context.Context) error { _, err := kv.Get(ctx, Prefix); return err }
		for _, request := range []func(context.Context) error{write, read} {
			started.Add(1)
			c.running.Go(func() {
				c.send(ctx, deadline, request)
				started.Done()
				for pause(sending, thinkTime); sending.Err() == nil; pause(sending, thinkTime) {
					c.send(ctx, deadline, request)
				}
			})
		}
	}
	started.Wait()
	return c
}

func (c *sequentialClients) send(ctx context.Context, deadline time.Duration, request func(context.Context) error) {
	begun := time.Now()
	ctx, cancel := context.WithTimeout(ctx, deadline)
	defer cancel()
	err := request(ctx)
	took := time.Since(begun)

	c.mu.Lock()
	defer c.mu.Unlock()
	c.requests.Sent++
	c.requests.Slowest = max(c.requests.Slowest, took)
	if err != nil {
		c.requests.Failed++
	}
}

// finish stops the clients and waits for their last requests, which are the ones that may hang.
func (c *sequentialClients) finish() Requests {
	c.stop()
	c.running.Wait()
	return c.requests
}
