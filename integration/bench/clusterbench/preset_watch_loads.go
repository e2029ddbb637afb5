package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/raftdv/dv/integration/rig/ledger"
	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/task"
)

const (
	// catchUpPeriod is the interval at which stock etcd serves the watches that are behind.
	catchUpPeriod = 100 * time.Millisecond
	// pastWatches is the number of watches in a turn of the row past.
	pastWatches = 10

	// lockEntries is how often each contender takes the lock in a turn, and lockHold how long it keeps it.
	lockEntries = 12
	lockHold    = 2 * time.Millisecond

	// putPause is the pause between the puts whose latency is measured while watches catch up.
	putPause = 4 * time.Millisecond

	// quietWatches start one by one, quietPause apart, so that a single scan of the history cannot serve them all.
	quietWatches = 100
	quietPause   = 10 * time.Millisecond

	// A turn has burstsPerTurn bursts of burstPuts puts, each of which goes to burstWatches watches.
	burstsPerTurn = 5
	burstPuts     = 64
	burstWatches  = 10
	burstPrefix   = load.Prefix + "burst/"
)

// errTwoHolders is returned if a client gets a lock that another still holds.
var errTwoHolders = errors.New("two clients held the lock at once")

// A watchTurn is one measurement of a WatchRow. Its watches end with the context of the row.
type watchTurn struct {
	// leader serves all watches except those of the lock, and the puts that compete with them.
	leader  *clientv3.Client
	members []*clientv3.Client
	ledger  *ledger.Ledger
	// history is valid only in the rows that need it. Its keys have costPrefix.
	history eventRange
}

// stagger returns the pause before sample i of n. Together, the samples meet all phases of catchUpPeriod
// equally, which random pauses would do only in much longer turns.
func stagger(i, n int) time.Duration {
	return catchUpPeriod * time.Duration(2*i+1) / time.Duration(2*n)
}

// A change is a put that is the only one of its key.
type change struct {
	key      string
	revision int64
}

func (t watchTurn) putNewKey(ctx context.Context) (change, error) {
	key := load.NewKey()
	resp, err := t.ledger.Put(ctx, t.leader, key, 1)
	if err != nil {
		return change{}, err
	}
	return change{key: key, revision: resp.Header.Revision}, nil
}

// timeFirstEvent watches the key of c from a past revision, and returns the milliseconds until c arrives.
func (t watchTurn) timeFirstEvent(ctx context.Context, c change, from int64) (float64, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	begin := time.Now()
	watcher := t.leader.Watch(ctx, c.key, clientv3.WithRev(from))
	err := eventRange{first: c.revision, last: c.revision}.await(watcher)
	return measure.Millis(time.Since(begin)), err
}

// past measures watches that are only one revision behind.
func (t watchTurn) past(ctx context.Context) (measure.Numbers, error) {
	waits := make(measure.Values, pastWatches)
	for i := range waits {
		c, err := t.putNewKey(ctx)
		if err != nil {
			return nil, err
		}

		task.Sleep(ctx, stagger(i, len(waits)))
		waits[i], err = t.timeFirstEvent(ctx, c, c.revision)
		if err != nil {
			return nil, err
		}
	}
	return measure.Numbers{firstEvent: waits.Stat("p50")}, nil
}

// replay measures a watch that receives the whole history.
func (t watchTurn) replay(ctx context.Context) (measure.Numbers, error) {
	var took time.Duration
	slowest, err := t.slowestPutDuring(ctx, func() error {
		begin := time.Now()
		err := t.history.await(t.leader.Watch(ctx, costPrefix, clientv3.WithPrefix(), clientv3.WithRev(t.history.first)))
		took = time.Since(begin)
		return err
	})
	if err != nil {
		return nil, err
	}

	events := float64(t.history.last - t.history.first + 1)
	return measure.Numbers{eventsPerSecond: events / took.Seconds(), slowestPut: slowest}, nil
}

// quietKeys measures watches that must pass the whole history, in which they find nothing. The key of each is
// written once after the history, so that its event shows that the watch has caught up.
func (t watchTurn) quietKeys(ctx context.Context) (measure.Numbers, error) {
	changes := make([]change, quietWatches)
	err := shareWork(quietWatches, quietWatches, func(i, _ int) (err error) {
		changes[i], err = t.putNewKey(ctx)
		return err
	})
	if err != nil {
		return nil, err
	}

	waits := make(measure.Values, quietWatches)
	slowest, err := t.slowestPutDuring(ctx, func() error {
		return firstFault(task.Map(quietWatches, func(i int) (err error) {
			task.Sleep(ctx, time.Duration(i)*quietPause)
			waits[i], err = t.timeFirstEvent(ctx, changes[i], t.history.first)
			return err
		}))
	})
	if err != nil {
		return nil, err
	}
	return measure.Numbers{firstEvent: waits.Stat("p50"), slowestPut: slowest}, nil
}

// slowestPutDuring calls f while one client puts, and returns the milliseconds of the slowest put.
func (t watchTurn) slowestPutDuring(ctx context.Context, f func() error) (float64, error) {
	writer := load.Writers(1, []clientv3.KV{t.leader}, requestTimeout, t.ledger)
	writer.Think = putPause
	writer.Drain = true // The last put may be the slowest.

	running := writer.Start(ctx, nil)
	err := f()
	puts := running.Finish()
	if err == nil && puts.Failed > 0 {
		err = fmt.Errorf("the cluster refused puts while watches caught up: %v", puts)
	}
	return measure.Millis(puts.Slowest), err
}

// bursts measures watches that fall behind because their stream cannot take all events at once.
func (t watchTurn) bursts(ctx context.Context) (measure.Numbers, error) {
	waits := make(measure.Values, burstsPerTurn)
	for i := range waits {
		task.Sleep(ctx, stagger(i, len(waits)))
		wait, err := t.burst(ctx)
		if err != nil {
			return nil, err
		}
		waits[i] = measure.Millis(wait)
	}

	// Only some bursts overflow the stream, so the median would jump between two distant values.
	return measure.Numbers{lastEvent: waits.Stat("mean")}, nil
}

// burst returns the time from the last response of a burst until all watches have received its last event.
func (t watchTurn) burst(ctx context.Context) (time.Duration, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	resp, err := t.leader.Get(ctx, existingKey)
	if err != nil {
		return 0, err
	}
	want := eventRange{first: resp.Header.Revision + 1, last: resp.Header.Revision + burstPuts}

	// The watches share a stream because they share a client, which also buffers their events.
	watchers := task.Map(burstWatches, func(int) clientv3.WatchChan {
		return t.leader.Watch(ctx, burstPrefix, clientv3.WithPrefix())
	})
	err = shareWork(burstPuts, burstPuts, func(i, _ int) error {
		_, err := t.ledger.PutSized(ctx, t.members[i%len(t.members)], burstPrefix+load.NewKey(), 1, updateBytes)
		return err
	})
	if err != nil {
		return 0, err
	}

	answered := time.Now()
	errs := task.Map(len(watchers), func(i int) error { return want.await(watchers[i]) })
	return time.Since(answered), firstFault(errs)
}

// lock measures the lock of etcd's client library, whose waiters watch from a past revision.
func (t watchTurn) lock(ctx context.Context) (measure.Numbers, error) {
	// A new name avoids the keys that a failed turn may have left behind.
	name := "/locks/" + load.NewKey()

	var contenders []locker
	for _, cli := range t.members {
		session, err := concurrency.NewSession(cli, concurrency.WithContext(ctx))
		if err != nil {
			return nil, fmt.Errorf("create the session of a lock: %w", err)
		}
		defer session.Close()
		contenders = append(contenders, concurrency.NewMutex(session, name))
	}
	return contend(ctx, contenders)
}

// A locker is one client's handle of a distributed lock.
type locker interface {
	Lock(context.Context) error
	Unlock(context.Context) error
}

// contend lets all contenders take a lock repeatedly, and measures how often it changes hands.
func contend(ctx context.Context, contenders []locker) (measure.Numbers, error) {
	// A contender that fails may keep the lock, so the others must not wait for it.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	var section criticalSection
	begin := time.Now()
	errs := task.Map(len(contenders), func(i int) error {
		for range lockEntries {
			if err := section.visit(ctx, contenders[i]); err != nil {
				cancel()
				return err
			}
		}
		return nil
	})
	if err := firstFault(errs); err != nil {
		return nil, err
	}
	return measure.Numbers{handoversPerSecond: float64(section.handovers) / time.Since(begin).Seconds()}, nil
}

// A criticalSection checks that a lock excludes its holders from each other. It is safe for concurrent use.
type criticalSection struct {
	mu        sync.Mutex
	occupied  bool
	last      locker // the latest holder
	handovers int    // entries that followed one of another holder
}

// visit takes the lock, stays in the section for lockHold, and releases the lock.
func (s *criticalSection) visit(ctx context.Context, l locker) error {
	if err := l.Lock(ctx); err != nil {
		return fmt.Errorf("take the lock: %w", err)
	}
	if err := s.enter(l); err != nil {
		return err
	}

	task.Sleep(ctx, lockHold)
	s.leave()
	if err := l.Unlock(ctx); err != nil {
		return fmt.Errorf("release the lock: %w", err)
	}
	return nil
}

func (s *criticalSection) enter(l locker) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.occupied {
		return errTwoHolders
	}

	if s.last != nil && s.last != l {
		s.handovers++
	}
	s.occupied = true
	s.last = l
	return nil
}

func (s *criticalSection) leave() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.occupied = false
}
