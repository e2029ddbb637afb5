package clusterbench

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/ledger"
)

const (
	// writeTimeout bounds each write attempt, because a put blocks while there is no leader, and
	// never completes if it was forwarded to a dead leader. If network delay is emulated, the
	// timeout is extended by a few round trips (tripsOfPut).
	writeTimeout = 100 * time.Millisecond
	// warmBound is how long a warm-up may be extended while it waits for the first acknowledged
	// write.
	warmBound = 10 * time.Second
	// slots is the number of keys that each writer cycles through.
	slots = 64
	// probeEvery is the interval between probe writes to the surviving members after a fault, and
	// thus the resolution of the measurement. Each probe times out after probeTimeout, and at most
	// maxProbes are in flight.
	probeEvery   = 2 * time.Millisecond
	probeTimeout = 40 * time.Millisecond
	maxProbes    = 32
	// tripsOfPut is the number of round trips allowed for a put: one to the leader and one to a
	// majority, doubled for margin.
	tripsOfPut = 4
)

// Prefix is the prefix of all keys that this package writes.
const Prefix = "raftdv/"

// keyNumber makes keys unique within this process.
var keyNumber atomic.Uint64

func newKey() string { return fmt.Sprintf("%s%012d", Prefix, keyNumber.Add(1)) }

// An ack is an acknowledged write.
type ack struct {
	begun, done time.Time
	term        uint64
}

// writers is a closed-loop load in which each goroutine writes sequentially.
type writers struct {
	ledger *ledger.Ledger
	acked  func(ack) // may be called concurrently
	failed atomic.Uint64
	cancel context.CancelFunc
	wg     sync.WaitGroup
}

// startWriters starts n writers, which are assigned to kvs round-robin.
func startWriters(ctx context.Context, n int, kvs []clientv3.KV, timeout time.Duration, l *ledger.Ledger, acked func(ack)) *writers {
	ctx, cancel := context.WithCancel(ctx)
	w := &writers{ledger: l, acked: acked, cancel: cancel}
	for i := range n {
		w.wg.Go(func() { w.write(ctx, kvs[i%len(kvs)], timeout) })
	}
	return w
}

// startLoop starts a closed loop of other operations than puts, with one goroutine for each client.
// Stopping the load does not cancel the operations in flight.
func startLoop(ctx context.Context, conns connections, op func(context.Context, *clientv3.Client) error, acked func(ack)) *writers {
	running, cancel := context.WithCancel(ctx)
	w := &writers{cancel: cancel}
	for _, cli := range conns {
		w.wg.Go(func() {
			for running.Err() == nil {
				ctx, cancel := context.WithTimeout(ctx, quietTimeout)
				begun := time.Now()
				err := op(ctx, cli)
				if cancel(); err != nil {
					w.failed.Add(1)
					return
				}
				acked(ack{begun: begun, done: time.Now()})
			}
		})
	}
	return w
}

func (w *writers) stop() {
	w.cancel()
	w.wg.Wait()
}

func (w *writers) write(ctx context.Context, kv clientv3.KV, timeout time.Duration) {
	keys := make([]string, slots)
	for i := range keys {
		keys[i] = newKey()
	}
	for number := uint64(1); ctx.Err() == nil; number++ {
		key := &keys[number%slots]
		if a, ok := put(ctx, kv, timeout, w.ledger, *key, number); ok {
			w.acked(a)
		} else if ctx.Err() == nil {
			w.failed.Add(1)
			*key = newKey()
			pause(ctx, probeEvery) // avoid spinning, because requests to a dead member fail immediately
		}
	}
}

// A trialLoad is the background write load during one failover measurement. After the fault has
// been injected, it reports each acknowledged write to the firstWrite that determines the failover
// time.
type trialLoad struct {
	*writers
	first atomic.Pointer[firstWrite]
}

// startLoad starts n writers on the followers. The leader is left out, because its clients would
// measure their own failure detection and not the failover.
func (s *system) startLoad(ctx context.Context, n int) *trialLoad {
	l := &trialLoad{}
	l.writers = startWriters(ctx, n, s.kvs(s.others(s.view.leader)), writeTimeout+tripsOfPut*s.rtt, s.ledger, func(a ack) {
		if f := l.first.Load(); f != nil {
			f.add(a)
		}
	})
	return l
}

func (l *trialLoad) to(f *firstWrite) { l.first.Store(f) }

// warm waits for the duration d, and then until at least one write has been acknowledged, which can
// take longer on a busy machine.
func (s *system) warm(ctx context.Context, d time.Duration) error {
	before, end := s.ledger.Writes(), time.Now().Add(d+warmBound)
	pause(ctx, d)
	for ; s.ledger.Writes() == before; pause(ctx, probeEvery) {
		if err := context.Cause(ctx); err != nil {
			return err
		}
		if time.Now().After(end) {
			return fmt.Errorf("no write was acknowledged within %v before the fault: the cluster is unhealthy", d+warmBound)
		}
	}
	return nil
}

// put performs one write and reports whether it was acknowledged.
func put(ctx context.Context, kv clientv3.KV, timeout time.Duration, l *ledger.Ledger, key string, number uint64) (ack, bool) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	begun := time.Now()
	resp, err := l.Put(ctx, kv, key, number)
	if err != nil {
		return ack{}, false
	}
	return ack{begun, time.Now(), resp.Header.RaftTerm}, true
}

// An openLoad is an open-loop load. It starts writes without waiting for earlier ones, up to a
// limit on the writes in flight.
type openLoad struct {
	most    int
	timeout time.Duration
	wait    func() time.Duration // returns the delay before the next write
	pick    func() clientv3.KV   // returns the client for the next write
}

// run generates load until ctx is done, and then waits for the writes in flight.
func (o *openLoad) run(ctx context.Context, l *ledger.Ledger, acked func(ack)) {
	var puts sync.WaitGroup
	defer puts.Wait()
	free := make(chan struct{}, o.most)
	for next := time.Now(); ctx.Err() == nil; pause(ctx, time.Until(next)) {
		next = next.Add(o.wait())
		kv := o.pick()
		select {
		case free <- struct{}{}:
			puts.Go(func() {
				defer func() { <-free }()
				if a, ok := put(ctx, kv, o.timeout, l, newKey(), 1); ok {
					acked(a)
				}
			})
		default:
		}
	}
}

// probe starts a put every probeEvery until ctx is done, to detect when the cluster accepts writes
// again. It uses the clients in kvs one after the other, because probing all members at once would
// saturate a five-member cluster.
func probe(ctx context.Context, kvs []clientv3.KV, timeout time.Duration, l *ledger.Ledger, acked func(ack)) {
	i := 0
	next := func() clientv3.KV { i++; return kvs[i%len(kvs)] }
	o := openLoad{maxProbes, timeout, func() time.Duration { return probeEvery }, next}
	o.run(ctx, l, acked)
}

// A firstWrite records the earliest acknowledgment of a write that started after the fault and
// completed in a later term.
type firstWrite struct {
	mu    sync.Mutex
	since time.Time
	term  uint64
	at    time.Time
	found chan struct{} // closed when the first such write is recorded
}

func newFirstWrite(since time.Time, term uint64) *firstWrite {
	return &firstWrite{since: since, term: term, found: make(chan struct{})}
}

func (f *firstWrite) add(a ack) {
	if a.begun.Before(f.since) || a.term <= f.term {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.at.IsZero() {
		close(f.found)
	}
	if f.at.IsZero() || a.done.Before(f.at) {
		f.at = a.done
	}
}

// took returns the time from the fault to the acknowledgment, and false if there has been none.
func (f *firstWrite) took() (time.Duration, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.at.Sub(f.since), !f.at.IsZero()
}

func pause(ctx context.Context, d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
	case <-t.C:
	}
}
