package backend

import (
	"math"
	"time"
)

// DVNewBatching is like New, but a delete in the given bucket forces no commit. Read transactions see
// a deleted key until the next commit, so the bucket must be read only through BatchTx (K1).
//
// The timer for commits runs only while a change is pending. As in etcd, a change waits for at most
// cfg.BatchInterval.
func DVNewBatching(cfg BackendConfig, bucket Bucket) Backend {
	tx := &dvBatchingTx{bucket: bucket.ID(), interval: cfg.BatchInterval}
	tx.timer = time.AfterFunc(math.MaxInt64, tx.commitPending)
	tx.timer.Stop()

	cfg.BatchInterval = math.MaxInt64 // etcd's loop now only commits when the backend is closed.
	b := newBackend(cfg)
	tx.batchTxBuffered = b.batchTx
	return &dvBatchingBackend{backend: b, tx: tx}
}

type dvBatchingBackend struct {
	*backend
	tx *dvBatchingTx
}

func (b *dvBatchingBackend) BatchTx() BatchTx { return b.tx }

// A dvBatchingTx wraps etcd's write transaction, whose lock guards all fields.
type dvBatchingTx struct {
	*batchTxBuffered
	bucket BucketID
	// visibleAt is the number of commits after which read transactions see all deletes in the bucket.
	visibleAt int64

	interval time.Duration
	timer    *time.Timer // calls commitPending
	armed    bool
}

// Unlock starts the timer if the caller has made the first pending change.
func (t *dvBatchingTx) Unlock() {
	commitsNow := t.pendingDeleteOperations > 0 || t.pending >= t.backend.batchLimit
	if t.pending != 0 && !commitsNow && !t.armed {
		t.armed = true
		t.timer.Reset(t.interval)
	}
	t.batchTxBuffered.Unlock()
}

// commitPending may run after the backend was closed, which leaves nothing pending.
func (t *dvBatchingTx) commitPending() {
	t.lock()
	defer t.batchTxBuffered.Unlock()

	t.armed = false
	if t.pending != 0 {
		t.commit(false)
	}
}

func (t *dvBatchingTx) UnsafeDelete(bucket Bucket, key []byte) {
	if bucket.ID() != t.bucket {
		t.batchTxBuffered.UnsafeDelete(bucket, key)
		return
	}

	// This bypasses etcd's count of pending deletes, which is what forces a commit.
	t.batchTx.UnsafeDelete(bucket, key)
	t.visibleAt = t.backend.Commits() + 1
}

// LockOutsideApply also commits the batched deletes, because VerifyBackendConsistency compares the
// write transaction with a read transaction.
func (t *dvBatchingTx) LockOutsideApply() {
	t.batchTxBuffered.LockOutsideApply()
	if t.backend.Commits() < t.visibleAt {
		t.commit(false)
	}
}
