package load

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/ledger"
)

const (
	// Prefix is the prefix of all keys that this package writes. Ledgers must be created with it.
	Prefix = "raftdv/"
	// DefaultDeadline is the usual timeout of a request. It exceeds etcd's request timeout of 7 s,
	// so the client sees what the server does with a request that hangs.
	DefaultDeadline = 10 * time.Second
	// ProbeTimeout is the timeout of a probe if the members are on loopback.
	ProbeTimeout = 40 * time.Millisecond
)

const (
	// keysPerWriter is the number of keys that each client of Writers cycles through.
	keysPerWriter = 64
	// writerBackoff keeps a writer from spinning, because requests to a dead member fail at once.
	writerBackoff = 2 * time.Millisecond
	// probeEvery is the interval between probes, and thus the resolution of a failover time.
	probeEvery = 2 * time.Millisecond
	maxProbes  = 32
	// thinkTime is the pause between the requests of a sequential client. It is shorter than any
	// failover, so every failover affects a request.
	thinkTime = 5 * time.Millisecond
)

var keyNumber atomic.Uint64

// NewKey returns a key that this process has not used before.
func NewKey() string {
	return fmt.Sprintf("%s%012d", Prefix, keyNumber.Add(1))
}

// Put returns a client that writes number to key.
func Put(kv clientv3.KV, l *ledger.Ledger, key string, number uint64) Op {
	return func(ctx context.Context) (uint64, error) {
		resp, err := l.Put(ctx, kv, key, number)
		if err != nil {
			return 0, err
		}
		return resp.Header.GetRaftTerm(), nil
	}
}

// Insert returns a client that writes a new key with every request. It is safe for concurrent use.
func Insert(kv clientv3.KV, l *ledger.Ledger) Op {
	return func(ctx context.Context) (uint64, error) {
		return Put(kv, l, NewKey(), 1)(ctx)
	}
}

// InsertSized is like Insert, but size replaces the ledger's ValueSize.
func InsertSized(kv clientv3.KV, l *ledger.Ledger, size int) Op {
	return func(ctx context.Context) (uint64, error) {
		resp, err := l.PutSized(ctx, kv, NewKey(), 1, size)
		if err != nil {
			return 0, err
		}
		return resp.Header.GetRaftTerm(), nil
	}
}

// Get returns a client that reads key linearizably.
func Get(kv clientv3.KV, key string) Op {
	return func(ctx context.Context) (uint64, error) {
		resp, err := kv.Get(ctx, key)
		if err != nil {
			return 0, err
		}
		return resp.Header.GetRaftTerm(), nil
	}
}

// overwrite returns a client that cycles through keys of its own. It is not safe for concurrent use.
func overwrite(kv clientv3.KV, l *ledger.Ledger) Op {
	keys := make([]string, keysPerWriter)
	for i := range keys {
		keys[i] = NewKey()
	}

	var number uint64
	return func(ctx context.Context) (uint64, error) {
		number++
		slot := number % keysPerWriter

		term, err := Put(kv, l, keys[slot], number)(ctx)
		if err != nil {
			// The write may still be applied, on top of a later one that would then appear lost.
			keys[slot] = NewKey()
		}
		return term, err
	}
}

// Writers returns a loop of n clients that write continuously. They are assigned to kvs round-robin.
func Writers(n int, kvs []clientv3.KV, timeout time.Duration, l *ledger.Ledger) Closed {
	loop := Closed{Timeout: timeout, Backoff: writerBackoff}
	for i := range n {
		loop.Clients = append(loop.Clients, overwrite(kvs[i%len(kvs)], l))
	}
	return loop
}

// StartProbes starts a write every 2 ms, so that first learns when the cluster accepts writes again.
func StartProbes(
	ctx context.Context, kvs []clientv3.KV, timeout time.Duration, l *ledger.Ledger, first *FirstWrite,
) *Load {
	loop := Open{Timeout: timeout, MaxInFlight: maxProbes}
	for _, kv := range kvs {
		loop.Clients = append(loop.Clients, Insert(kv, l))
	}

	// The members take turns, because probing all at once would saturate a five-member cluster.
	sent := 0
	loop.Next = func() (int, time.Duration) {
		sent++
		return sent % len(kvs), probeEvery
	}
	return loop.Start(ctx, first.Observe)
}

// StartSequential starts clients that send one request at a time and wait for the response, as most
// programs do. Each of kvs gets one that writes and one that reads linearizably. StartSequential
// returns when each has finished its first request.
func StartSequential(ctx context.Context, kvs []clientv3.KV, deadline time.Duration, l *ledger.Ledger) *Load {
	// The last requests are the ones that may hang, so they must not be interrupted.
	loop := Closed{Timeout: deadline, Think: thinkTime, Backoff: thinkTime, Drain: true}
	for _, kv := range kvs {
		loop.Clients = append(loop.Clients, Insert(kv, l), Get(kv, Prefix))
	}

	clients := loop.Start(ctx, nil)
	clients.starting.Wait()
	return clients
}
