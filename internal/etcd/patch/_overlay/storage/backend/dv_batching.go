package backend

// DVNewBatching is like New, but a delete in the given bucket forces no commit. Read transactions see
// a deleted key until the next commit, so the bucket must be read only through BatchTx (K1).
func DVNewBatching(cfg BackendConfig, bucket Bucket) Backend {
	b := newBackend(cfg)
	return &dvBatchingBackend{
		backend: b,
		tx:      &dvBatchingTx{batchTxBuffered: b.batchTx, bucket: bucket.ID()},
	}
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
