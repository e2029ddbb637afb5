//go:build patched

package backendtest

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/server/v3/storage/backend"
)

// deadline bounds every wait for a condition.
const deadline = time.Minute

// A bucket stands for one of the ways in which etcd uses a bucket.
type bucket int

const (
	revisions bucket = iota // keys ascend and are never overwritten
	state                   // keys are overwritten
	users                   // keys are overwritten and deleted
	leases                  // like users, but read only through the write transaction
	meta                    // written by the pre-commit hook
)

func (b bucket) ID() backend.BucketID    { return backend.BucketID(b) }
func (b bucket) Name() []byte            { return []byte(b.String()) }
func (b bucket) IsSafeRangeBucket() bool { return b == revisions }
func (b bucket) String() string {
	return [...]string{"revisions", "state", "users", "leases", "meta"}[b]
}

func number(n int64) []byte { return fmt.Appendf(nil, "%08d", n) }

// readNumber returns the number that is stored under key, or 0.
func readNumber(tx backend.UnsafeReader, b bucket, key string) (n int64) {
	if _, values := tx.UnsafeRange(b, []byte(key), nil, 0); len(values) > 0 {
		n, _ = strconv.ParseInt(string(values[0]), 10, 64)
	}
	return n
}

// dump returns the content of buckets. A key that is visited twice is marked.
func dump(tx backend.UnsafeReader, buckets ...bucket) map[string]string {
	content := map[string]string{}
	for _, b := range buckets {
		_ = tx.UnsafeForEach(b, func(k, v []byte) error {
			content[b.String()+"/"+string(k)] += "=" + string(v)
			return nil
		})
	}
	return content
}

// read calls f with tx locked.
func read[T any](tx backend.ReadTx, f func(backend.UnsafeReader) T) T {
	tx.RLock()
	defer tx.RUnlock()
	return f(tx)
}

func config(path string) backend.BackendConfig {
	return backend.BackendConfig{Path: path, BatchInterval: time.Hour, BatchLimit: 10000, MmapSize: 1 << 28, UnsafeNoFsync: true}
}

func createBuckets(b backend.Backend) {
	tx := b.BatchTx()
	tx.Lock()
	for id := range meta + 1 {
		tx.UnsafeCreateBucket(id)
	}
	tx.Unlock()
	b.ForceCommit()
}

// A subject is a backend under test.
type subject struct {
	backend.Backend
	t       *testing.T
	path    string
	index   atomic.Int64 // the consistent index
	batched bucket       // the bucket in which a delete forces no commit

	mu     sync.Mutex
	images [][]byte // the database file after each commit, as a crash would leave it
}

// newSubject returns a subject that commits every millisecond. The function adjust may change it and its
// configuration before the backend is opened.
func newSubject(t *testing.T, adjust func(*subject, *backend.BackendConfig)) *subject {
	s := &subject{t: t, path: filepath.Join(t.TempDir(), "db"), batched: leases}
	cfg := config(s.path)
	cfg.BatchInterval = time.Millisecond
	cfg.Hooks = backend.NewHooks(func(tx backend.UnsafeReadWriter) {
		tx.UnsafePut(meta, []byte("index"), number(s.index.Load()))
	})
	adjust(s, &cfg)

	hooks := cfg.Hooks
	cfg.Hooks = backend.NewHooks(func(tx backend.UnsafeReadWriter) {
		hooks.OnPreCommitUnsafe(tx)
		s.recordImage()
	})

	s.Backend = backend.DVNewBatching(cfg, s.batched)
	createBuckets(s)
	return s
}

// recordImage records the file, which holds the result of the previous commit.
func (s *subject) recordImage() {
	file, err := os.ReadFile(s.path)
	if err != nil {
		s.t.Error(err)
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.images = append(s.images, file)
}

// await fails the test unless f returns before the deadline.
func await(t *testing.T, what string, f func()) {
	t.Helper()
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()
	select {
	case <-done:
	case <-time.After(deadline):
		t.Fatalf("%s did not finish", what)
	}
}
