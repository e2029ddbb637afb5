package backend

import "bytes"

// A dvBatchTx wraps etcd's write transaction, whose lock guards all fields.
type dvBatchTx struct {
	*batchTxBuffered
	options DVOptions
	hooks   Hooks // the server's hooks, or nil

	// prepared is set if the hooks and AwaitLog have been called for the commit that follows.
	prepared bool
	// staleReaders is set if a delete in options.BatchDeletes awaits a commit.
	staleReaders bool
	// background is the commit in progress, or nil. While it is set, there is no bbolt write
	// transaction (K2).
	background *dvCommit
}

// seal calls the server's hooks, which add the consistent index. The caller must commit the
// transaction without further changes (K1).
func (t *dvBatchTx) seal() {
	if t.hooks != nil {
		t.hooks.OnPreCommitUnsafe(t.batchTxBuffered)
	}
	t.staleReaders = false
}

// prepare does the work of onPreCommit before etcd locks out the readers, so that they do not wait
// for the WAL. The caller must commit before it releases the lock.
func (t *dvBatchTx) prepare() {
	t.seal()
	t.options.AwaitLog()
	t.prepared = true
}

// onPreCommit is called by etcd's backend at the start of each of its commits.
func (t *dvBatchTx) onPreCommit(UnsafeReadWriter) {
	// etcd's backend also commits by itself, for example for a snapshot.
	if !t.prepared {
		t.prepare()
	}
	t.prepared = false
}

// LockOutsideApply also makes the read transactions agree with the write transaction in every
// bucket. VerifyBackendConsistency compares the two, and holds the read lock while it does (K7).
func (t *dvBatchTx) LockOutsideApply() {
	t.batchTxBuffered.LockOutsideApply()
	t.join()
	if t.staleReaders {
		t.prepare()
		t.commit(false)
	}
}

func (t *dvBatchTx) Unlock() {
	// A writer waits for the background commit only if the queue is full.
	if c := t.background; c != nil && len(c.queue) < t.backend.batchLimit && c.bytes < dvMaxQueuedBytes {
		t.publish()
		t.Mutex.Unlock()
		return
	}
	t.join()

	// Under this condition, etcd's Unlock commits.
	if t.pending != 0 && (t.pending >= t.backend.batchLimit || t.pendingDeleteOperations > 0) {
		t.prepare()
	}
	t.batchTxBuffered.Unlock()
}

func (t *dvBatchTx) Commit() { t.commitNow(false) }

func (t *dvBatchTx) CommitAndStop() { t.commitNow(true) }

func (t *dvBatchTx) commitNow(stop bool) {
	t.lock()
	t.join()
	t.prepare()
	t.commit(stop)
	t.batchTxBuffered.Unlock()
}

func (t *dvBatchTx) UnsafePut(bucket Bucket, key, value []byte) {
	if bucket.IsSafeRangeBucket() {
		t.join() // UnsafeRange relies on the order of this bucket's write buffer
	}
	t.change(dvChange{kind: dvPut, bucket: bucket, key: key, value: value})
	t.buf.put(bucket, key, value)
}

func (t *dvBatchTx) UnsafeSeqPut(bucket Bucket, key, value []byte) {
	t.change(dvChange{kind: dvSeqPut, bucket: bucket, key: key, value: value})
	t.buf.putSeq(bucket, key, value)
}

func (t *dvBatchTx) UnsafeDelete(bucket Bucket, key []byte) {
	// This bypasses etcd's count of pending deletes, which is what forces a commit.
	if b := t.options.BatchDeletes; b != nil && b.ID() == bucket.ID() {
		t.change(dvChange{kind: dvDelete, bucket: bucket, key: key})
		t.staleReaders = true
		return
	}

	t.join()
	t.batchTxBuffered.UnsafeDelete(bucket, key)
}

func (t *dvBatchTx) UnsafeCreateBucket(bucket Bucket) {
	t.join()
	t.batchTxBuffered.UnsafeCreateBucket(bucket)
}

func (t *dvBatchTx) UnsafeDeleteBucket(bucket Bucket) {
	t.join()
	t.batchTxBuffered.UnsafeDeleteBucket(bucket)
}

func (t *dvBatchTx) UnsafeForEach(bucket Bucket, visitor func(k, v []byte) error) error {
	t.join()
	return t.batchTxBuffered.UnsafeForEach(bucket, visitor)
}

// UnsafeRange does not wait for a background commit if it reads one key of a bucket whose keys are
// never overwritten. That is how a transaction reads a revision (K4).
func (t *dvBatchTx) UnsafeRange(bucket Bucket, key, end []byte, limit int64) (keys, values [][]byte) {
	if t.background == nil || end != nil || !bucket.IsSafeRangeBucket() {
		t.join()
		return t.batchTxBuffered.UnsafeRange(bucket, key, end, limit)
	}

	// Readers do not see the transaction's own writes before Unlock, so those are searched first.
	if own := t.buf.buckets[bucket.ID()]; own != nil {
		keys, values = own.Range(key, nil, 1)
		if len(keys) > 0 {
			return keys, values
		}
	}

	r := t.backend.readTx
	r.RLock()
	defer r.RUnlock()
	keys, values = r.UnsafeRange(bucket, key, nil, 1)

	// The results must be valid until Unlock, and join may end the read transaction before that.
	for i := range keys {
		keys[i] = bytes.Clone(keys[i])
		values[i] = bytes.Clone(values[i])
	}
	return keys, values
}
