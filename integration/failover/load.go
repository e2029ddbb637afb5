package failover

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/ledger"
)

const (
	// writeTimeout bounds each try of a writer: without a leader a put waits, and
	// one that went to a dead leader waits in vain. It has tripsOfPut round trips more
	// where members are apart.
	writeTimeout = 100 * time.Millisecond
	// warmBound is how much longer than meant a load may take to its first write.
	warmBound = 10 * time.Second
	// slots are the keys that a writer goes round in.
	slots = 64
	// probeEvery is how often one of the members that are left is asked to write
	// after the fault, which is the resolution of what is measured; each of these
	// puts is given up after probeTimeout, and at most maxProbes wait.
	probeEvery   = 2 * time.Millisecond
	probeTimeout = 40 * time.Millisecond
	maxProbes    = 32
	// tripsOfPut: to the leader and from there to a majority, and as much again.
	tripsOfPut = 4
)

// Prefix starts every key that is written.
const Prefix = "raftdv/"

// keyNumber makes the keys of one process differ.
var keyNumber atomic.Uint64

func newKey() string { return fmt.Sprintf("%s%012d", Prefix, keyNumber.Add(1)) }

// An ack is an acknowledged write.
type ack struct {
	begun, done time.Time
	term        uint64
}

// A writers is a load: goroutines that write one value after the other.
type writers struct {
	ledger *ledger.Ledger
	acked  func(ack) // may be called by several goroutines
	failed atomic.Uint64
	cancel context.CancelFunc
	wg     sync.WaitGroup
}

// startWriters lets n writers write through kvs in turn.
func startWriters(ctx context.Context, n int, kvs []clientv3.KV, timeout time.Duration, l *ledger.Ledger, acked func(ack)) *writers {
	ctx, cancel := context.WithCancel(ctx)
	w := &writers{ledger: l, acked: acked, cancel: cancel}
	for i := range n {
		w.wg.Go(func() { w.write(ctx, kvs[i%len(kvs)], timeout) })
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
			pause(ctx, probeEvery) // a member that is gone answers at once
		}
	}
}

// A trialLoad is the load of a trial: its writers count for first as soon as
// there is one.
type trialLoad struct {
	*writers
	first atomic.Pointer[firstWrite]
}

// startLoad lets n writers write through the members that do not lead: a client
// of the leader would measure how it learns that it is gone.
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

// warm lets a load write for d, and on until a write is acknowledged: on a busy machine
// the first one may take longer.
func (s *system) warm(ctx context.Context, d time.Duration) error {
	before, end := s.ledger.Writes(), time.Now().Add(d+warmBound)
	pause(ctx, d)
	for ; s.ledger.Writes() == before; pause(ctx, probeEvery) {
		if err := context.Cause(ctx); err != nil {
			return err
		}
		if time.Now().After(end) {
			return fmt.Errorf("no write was acknowledged within %v before the fault: the cluster does not work", d+warmBound)
		}
	}
	return nil
}

// put writes once.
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

// An openLoad begins writes whether others are acknowledged or not, as long as no more than
// most are under way.
type openLoad struct {
	most    int
	timeout time.Duration
	wait    func() time.Duration // until the next one
	pick    func() clientv3.KV   // for it
}

// run returns when ctx has ended and nothing is under way.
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

// probe begins a put every probeEvery, at one of kvs after the other, until ctx
// ends: at each of them at once, five members would be busy with nothing else.
func probe(ctx context.Context, kvs []clientv3.KV, timeout time.Duration, l *ledger.Ledger, acked func(ack)) {
	i := 0
	next := func() clientv3.KV { i++; return kvs[i%len(kvs)] }
	o := openLoad{maxProbes, timeout, func() time.Duration { return probeEvery }, next}
	o.run(ctx, l, acked)
}

// firstWrite keeps the earliest write that counts: begun after the fault, in a later
// term.
type firstWrite struct {
	mu    sync.Mutex
	since time.Time
	term  uint64
	at    time.Time
	found chan struct{} // closed when there is one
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

// took is how long after the fault it was acknowledged.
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
