package backend

import (
	"cmp"
	"math"
	"sync"
	"time"
)

// DVOptions configures DVNewPipelined.
type DVOptions struct {
	// AwaitLog, if not nil, is called for every commit, after the content of the transaction is
	// fixed and before any of it is written.
	AwaitLog func()
	// BatchDeletes, if not nil, is a bucket in which a delete forces no commit, as with DVNewBatching.
	BatchDeletes Bucket
	// MaxOverlap replaces dvMaxOverlap if it is not zero.
	MaxOverlap time.Duration
}

// A dvBackend wraps etcd's backend and decides when it commits. The design and its invariants, K1
// to K7, are in docs/design/etcd-patch.md#database-commits.
type dvBackend struct {
	*backend
	tx *dvBatchTx

	// periodic is held for the duration of a periodic commit, and around the methods of etcd's
	// backend that use its write transaction directly (K2). It is taken before all other locks.
	periodic sync.Mutex

	stop    chan struct{}
	stopped chan struct{}
}

// DVNewPipelined is like New, but writers and readers continue during the periodic commit.
func DVNewPipelined(cfg BackendConfig, o DVOptions) Backend {
	o.MaxOverlap = cmp.Or(o.MaxOverlap, dvMaxOverlap)
	if o.AwaitLog == nil {
		o.AwaitLog = func() {}
	}

	// The wrapper calls the server's hooks itself, so that it can wait for the WAL after them.
	t := &dvBatchTx{options: o, hooks: cfg.Hooks}
	cfg.Hooks = NewHooks(t.onPreCommit)

	// The timer of etcd's backend never fires, because commitEvery takes its place.
	interval := cfg.BatchInterval
	cfg.BatchInterval = math.MaxInt64

	b := &dvBackend{
		backend: newBackend(cfg),
		tx:      t,
		stop:    make(chan struct{}),
		stopped: make(chan struct{}),
	}
	t.batchTxBuffered = b.batchTx
	go b.commitEvery(interval)
	return b
}

func (b *dvBackend) commitEvery(interval time.Duration) {
	defer close(b.stopped)
	timer := time.NewTimer(interval)
	defer timer.Stop()

	for {
		select {
		case <-timer.C:
		case <-b.stop:
			return
		}

		b.periodic.Lock()
		b.tx.commitInBackground()
		b.periodic.Unlock()

		timer.Reset(interval)
	}
}

func (b *dvBackend) BatchTx() BatchTx { return b.tx }

func (b *dvBackend) ForceCommit() { b.tx.Commit() }

func (b *dvBackend) Snapshot() Snapshot {
	b.periodic.Lock()
	defer b.periodic.Unlock()
	return b.backend.Snapshot()
}

func (b *dvBackend) Defrag() error {
	b.periodic.Lock()
	defer b.periodic.Unlock()
	return b.backend.Defrag()
}

func (b *dvBackend) SetTxPostLockInsideApplyHook(hook func()) {
	b.periodic.Lock()
	defer b.periodic.Unlock()
	b.backend.SetTxPostLockInsideApplyHook(hook)
}

func (b *dvBackend) Close() error {
	// A periodic commit must have ended before etcd makes its last one.
	close(b.stop)
	<-b.stopped
	return b.backend.Close()
}
