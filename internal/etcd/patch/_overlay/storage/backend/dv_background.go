package backend

import (
	"bytes"
	"time"

	"go.uber.org/zap"
)

const (
	// dvMaxQueuedBytes bounds the keys and values that are queued during a background commit. The
	// backend's batch limit bounds their number.
	dvMaxQueuedBytes = 32 << 20
	// dvMaxOverlap is how long bbolt may work on a background commit before readers and writers
	// wait for it. A commit that has to enlarge the memory map cannot finish before then (K6).
	dvMaxOverlap = time.Second
)

// A dvCommit is a commit that runs in the background, with the changes made since it began.
type dvCommit struct {
	logged chan struct{} // closed when AwaitLog has returned
	done   chan struct{} // closed when bbolt has committed

	queue     []dvChange
	bytes     int // size of the keys and values in queue
	published int // length of the prefix of queue that readers see
}

type dvChangeKind int

const (
	dvPut dvChangeKind = iota
	dvSeqPut
	dvDelete
)

// A dvChange is a change to one key.
type dvChange struct {
	kind   dvChangeKind
	bucket Bucket
	key    []byte
	value  []byte
}

// change makes a change in bbolt's write transaction, or queues it during a background commit. It
// does not touch the buffers.
func (t *dvBatchTx) change(ch dvChange) {
	switch c := t.background; {
	case c != nil:
		ch.key = bytes.Clone(ch.key) // bbolt keeps the caller's value, but not its key
		c.queue = append(c.queue, ch)
		c.bytes += len(ch.key) + len(ch.value)
	case ch.kind == dvDelete:
		t.batchTx.UnsafeDelete(ch.bucket, ch.key)
	default:
		t.unsafePut(ch.bucket, ch.key, ch.value, ch.kind == dvSeqPut)
	}
}

// commitInBackground commits the pending changes, if there are any. It holds no lock of etcd's
// backend while it waits for the WAL, nor for the first MaxOverlap of bbolt's work.
func (t *dvBatchTx) commitInBackground() {
	t.lock()
	if t.pending == 0 {
		t.Mutex.Unlock()
		return
	}

	// Take bbolt's transaction away from the writers, whose changes are queued from here on.
	t.seal()
	sealed := &batchTx{tx: t.tx, backend: t.backend, pending: t.pending}
	c := &dvCommit{logged: make(chan struct{}), done: make(chan struct{})}
	t.background = c
	t.tx = nil
	t.pending = 0
	t.publish()
	t.Mutex.Unlock()

	// The database must not reach the disk before the entries that it contains.
	t.options.AwaitLog()
	close(c.logged)

	go func() {
		defer close(c.done)
		sealed.commit(true)
	}()
	select {
	case <-c.done:
	case <-time.After(t.options.MaxOverlap):
	}

	t.lock()
	t.join()
	t.Mutex.Unlock()
}

// publish makes the changes so far visible to readers during a background commit (K3).
func (t *dvBatchTx) publish() {
	r := t.backend.readTx
	r.Lock()
	defer r.Unlock()
	t.buf.writeback(&r.buf)
	t.background.published = len(t.background.queue)
}

// join waits for the background commit, if there is one. It then leaves etcd's backend in the
// state that it would have if it had made that commit itself, followed by the queued changes (K5).
func (t *dvBatchTx) join() {
	c := t.background
	if c == nil {
		return
	}

	// This wait precedes the lock below, so that readers do not wait for the WAL.
	<-c.logged

	// bbolt cannot enlarge its memory map while a read transaction is open, so the old one has to
	// be given up before the wait (K6).
	b := t.backend
	r := b.readTx
	r.Lock()
	old := r.tx
	users := r.txWg
	go func() {
		users.Wait()
		if err := old.Rollback(); err != nil {
			b.lg.Fatal("failed to end the read transaction that preceded a background commit", zap.Error(err))
		}
	}()
	r.reset()
	<-c.done

	// The new read transaction lacks the queued changes, some of which readers have already seen.
	t.background = nil
	t.tx = b.begin(true)
	r.tx = b.begin(false)
	dvFill(&r.buf, c.queue[:c.published])
	r.Unlock()

	for _, ch := range c.queue {
		t.change(ch)
	}
}

// dvFill adds the puts among changes to an empty read buffer. It does not use writeback, which
// keeps both values of a key that is written twice.
func dvFill(buf *txReadBuffer, changes []dvChange) {
	for _, ch := range changes {
		if ch.kind == dvDelete {
			continue
		}
		id := ch.bucket.ID()
		if buf.buckets[id] == nil {
			buf.buckets[id] = newBucketBuffer()
		}
		buf.buckets[id].add(ch.key, ch.value)
	}

	for _, bucket := range buf.buckets {
		bucket.dedupe()
	}
	buf.bufVersion++ // invalidates the copy that ConcurrentReadTx caches
}
