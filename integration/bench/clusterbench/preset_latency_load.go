package clusterbench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/ledger"
	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/task"
)

const (
	// storedObjects is the number of objects in a cluster, and thus bounds the writes in flight.
	storedObjects = 1000
	// objectKinds is the number of key prefixes. Every API server has a watcher for each.
	objectKinds = 40
	// The sizes of the objects are distributed uniformly between minObjectBytes and maxObjectBytes.
	minObjectBytes = 2 << 10
	maxObjectBytes = 10 << 10
	// fillWriters is the number of concurrent writes with which the objects are created.
	fillWriters = 250
)

// errStaleRead is returned if a linearizable read misses a revision that a client had seen before it began.
var errStaleRead = errors.New("a linearizable read was stale")

// An apiRequest is a request that an API server sends to its member.
type apiRequest struct {
	due    time.Duration // from the start of the load
	server int
	size   int // of the object to write, or 0 for a read
}

// schedule returns the requests of one turn, which arrive independently of each other.
func (c LatencyConfig) schedule(seed uint64) (requests []apiRequest) {
	rng := rand.New(rand.NewPCG(seed, 0))
	rate := c.Writes + c.Reads
	pause := func() time.Duration {
		return time.Duration(rng.ExpFloat64() * float64(time.Second) / float64(rate))
	}

	for due := pause(); due < c.Duration; due += pause() {
		r := apiRequest{due: due, server: rng.IntN(c.Members)}
		if rng.IntN(rate) < c.Writes {
			r.size = minObjectBytes + rng.IntN(maxObjectBytes-minObjectBytes+1)
		}
		requests = append(requests, r)
	}
	return requests
}

// An object is a key that is updated as Kubernetes does it.
type object struct {
	kind     int
	key      string
	revision int64 // of the last write, or 0 if there was none
}

func kindPrefix(kind int) string { return fmt.Sprintf("%skind%02d/", load.Prefix, kind) }

func newObject(kind int) object {
	return object{kind: kind, key: kindPrefix(kind) + load.NewKey()}
}

// An objectStore writes and reads the objects of one cluster, and checks the responses. It is safe for
// concurrent use.
type objectStore struct {
	ledger *ledger.Ledger
	// Each write stores the nanoseconds since epoch as its number, so that a watcher can tell when it began.
	epoch time.Time
	// idle holds the objects that are not being written.
	idle chan object
	// keys holds the keys that reads choose from.
	keys []string

	mu   sync.Mutex
	seen int64 // the highest revision that any client has seen
}

func newObjectStore(l *ledger.Ledger, objects int) *objectStore {
	s := &objectStore{ledger: l, epoch: time.Now(), idle: make(chan object, objects)}
	for i := range objects {
		o := newObject(i % objectKinds)
		s.keys = append(s.keys, o.key)
		s.idle <- o
	}
	return s
}

// fill creates all objects, so that every later write is an update.
func (s *objectStore) fill(ctx context.Context, kv clientv3.KV) error {
	for left := len(s.keys); left > 0; left -= fillWriters {
		errs := task.Map(min(left, fillWriters), func(int) error {
			return s.write(ctx, kv, (minObjectBytes+maxObjectBytes)/2)
		})
		if err := cmp.Or(errs...); err != nil {
			return err
		}
	}
	return nil
}

// observe notes that a client has seen a revision.
func (s *objectStore) observe(revision int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.seen = max(s.seen, revision)
}

func (s *objectStore) highestSeen() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.seen
}

// write updates the object that has been idle for the longest time. It fails with ledger.ErrLost unless the
// cluster has that object's last write.
func (s *objectStore) write(ctx context.Context, kv clientv3.KV, size int) (err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	number := uint64(time.Since(s.epoch))
	o := <-s.idle
	o.revision, err = s.ledger.Update(ctx, kv, ledger.Update{
		Key:      o.key,
		Number:   number,
		Size:     size,
		Revision: o.revision,
	})
	if err != nil {
		// The write may still be applied, so the key cannot be used again.
		s.idle <- newObject(o.kind)
		return err
	}

	s.observe(o.revision)
	s.idle <- o
	return nil
}

// read reads a random object linearizably. It fails with errStaleRead if the response is too old.
func (s *objectStore) read(ctx context.Context, kv clientv3.KV) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	least := s.highestSeen()
	resp, err := kv.Get(ctx, s.keys[rand.N(len(s.keys))])
	if err != nil {
		return err
	}

	revision := resp.Header.Revision
	if revision < least {
		return fmt.Errorf("%w: it returned revision %d after a client had seen %d", errStaleRead, revision, least)
	}
	s.observe(revision)
	return nil
}

// apiServers is a set of clients that write, read and watch the objects of a store during one turn.
type apiServers struct {
	ctx      context.Context // ends with the turn
	cancel   context.CancelFunc
	store    *objectStore
	conns    connections // one for each API server
	watchers sync.WaitGroup

	writes latencies
	reads  latencies
	events latencies
}

// startAPIServers returns when every connection has a watcher for each kind of object. The caller must call stop.
func startAPIServers(ctx context.Context, store *objectStore, conns connections) (*apiServers, error) {
	a := &apiServers{store: store, conns: conns}
	a.ctx, a.cancel = context.WithCancel(ctx)

	// Only the creation of the watchers is bounded, so their context cannot have a deadline.
	timer := time.AfterFunc(requestTimeout, a.cancel)
	defer timer.Stop()

	errs := task.Map(len(conns), func(i int) error { return a.watch(conns[i]) })
	if err := cmp.Or(errs...); err != nil {
		a.stop()
		return nil, err
	}
	return a, nil
}

// stop ends the watchers.
func (a *apiServers) stop() {
	a.cancel()
	a.watchers.Wait()
}

// watch creates the watchers of one API server.
func (a *apiServers) watch(cli *clientv3.Client) error {
	// The member must first apply the earlier writes, whose events do not belong to this turn.
	if err := a.store.read(a.ctx, cli); err != nil {
		return err
	}

	for kind := range objectKinds {
		prefix := kindPrefix(kind)
		responses := cli.Watch(a.ctx, prefix, clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithCreatedNotify())
		if first := <-responses; !first.Created {
			return fmt.Errorf("create a watcher of %s: %w", prefix, cmp.Or(first.Err(), a.ctx.Err(), errWrongWork))
		}
		a.watchers.Go(func() { a.receive(responses) })
	}
	return nil
}

// receive measures the events of a watcher until that ends.
func (a *apiServers) receive(responses clientv3.WatchChan) {
	for response := range responses {
		for _, event := range response.Events {
			a.store.observe(event.Kv.ModRevision)

			// An event without a number is not counted, so awaitEvents misses it.
			if number, ok := ledger.Number(event.Kv.Value); ok {
				a.events.add(time.Since(a.store.epoch) - time.Duration(number))
			}
		}
	}
}

// send starts each request when it is due, whether or not earlier ones have completed. It then waits for all
// responses and events, and fails unless all requests have succeeded.
func (a *apiServers) send(requests []apiRequest) error {
	errs := make([]error, len(requests))
	var running sync.WaitGroup
	begin := time.Now()
	for i, r := range requests {
		sleepPrecisely(a.ctx, begin.Add(r.due))
		running.Go(func() { errs[i] = a.do(r) })
	}
	running.Wait()

	if err := firstFault(errs); err != nil {
		return err
	}
	return a.awaitEvents()
}

// do sends a request, and measures it if it succeeds.
func (a *apiServers) do(r apiRequest) error {
	kv := a.conns[r.server]
	begin := time.Now()

	if r.size == 0 {
		if err := a.store.read(a.ctx, kv); err != nil {
			return err
		}
		a.reads.add(time.Since(begin))
		return nil
	}

	if err := a.store.write(a.ctx, kv, r.size); err != nil {
		return err
	}
	a.writes.add(time.Since(begin))
	return nil
}

// awaitEvents waits until there are as many events as one for each write and API server.
func (a *apiServers) awaitEvents() error {
	ctx, cancel := context.WithTimeout(a.ctx, requestTimeout)
	defer cancel()

	want := a.writes.count() * len(a.conns)
	for a.events.count() < want && ctx.Err() == nil {
		task.Sleep(ctx, time.Millisecond)
	}
	if got := a.events.count(); got != want {
		return fmt.Errorf("%w: the watchers got %d events, want %d", errWrongWork, got, want)
	}
	return nil
}

// sleepPrecisely waits until the given time, or until ctx is done. Go's timers fire in steps of a millisecond,
// which would make independent requests start together.
func sleepPrecisely(ctx context.Context, until time.Time) {
	for time.Until(until) > 0 && ctx.Err() == nil {
		left := unix.NsecToTimespec(int64(min(time.Until(until), pollEvery)))
		_ = unix.Nanosleep(&left, nil) // After a signal, the loop sleeps again.
	}
}
