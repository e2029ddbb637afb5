//go:build patched

package storetest

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"testing"

	"go.uber.org/zap"

	"go.etcd.io/etcd/pkg/v3/traceutil"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
)

// allKeys is the end of a range that has no end.
var allKeys = []byte{}

func noTrace() *traceutil.Trace { return traceutil.Get(context.Background()) }

func openBackend(path string) backend.Backend {
	cfg := backend.DefaultBackendConfig(zap.NewNop())
	cfg.Path = path
	cfg.UnsafeNoFsync = true
	return backend.New(cfg)
}

// A testStore is a checked store in a file of its own.
type testStore struct {
	*mvcc.DVStore
	tb       testing.TB
	path     string
	backend  backend.Backend
	restores int
	doubts   int
}

func newStore(tb testing.TB) *testStore {
	s := &testStore{tb: tb, path: filepath.Join(tb.TempDir(), "db")}
	s.open()
	tb.Cleanup(s.close)
	return s
}

func (s *testStore) open() {
	s.backend = openBackend(s.path)
	s.DVStore = mvcc.DVNew(zap.NewNop(), s.backend, &lease.FakeLessor{}, mvcc.StoreConfig{}, s)
}

func (s *testStore) Restoring()               {}
func (s *testStore) Restored(backend.Backend) { s.restores++ }
func (s *testStore) ComparedDamage()          { s.doubts++ }

func (s *testStore) close() {
	s.must(s.Close())
	s.must(s.backend.Close())
}

func (s *testStore) must(err error) {
	s.tb.Helper()
	if err != nil {
		s.tb.Fatal(err)
	}
}

func (s *testStore) put(key, value string) { s.Put([]byte(key), []byte(value), lease.NoLease) }

func (s *testStore) compact() {
	done, err := s.Compact(noTrace(), s.Rev())
	if err == nil {
		<-done
	}
}

// replace changes the database file underneath the store.
func (s *testStore) replace(from, to string) {
	s.tb.Helper()
	s.Commit()
	content, err := os.ReadFile(s.path)
	s.must(err)
	if !bytes.Contains(content, []byte(from)) {
		s.tb.Fatalf("the database does not contain %q", from)
	}

	file, err := os.OpenFile(s.path, os.O_WRONLY, 0)
	s.must(err)
	_, err = file.Write(bytes.ReplaceAll(content, []byte(from), []byte(to)))
	s.must(err)
	s.must(file.Close())
}

// serves reports whether the store serves a range to a client.
func (s *testStore) serves(key string, end []byte, options mvcc.RangeOptions) bool {
	return s.Serve(func(kv mvcc.KV) {
		txn := kv.Read(mvcc.ConcurrentReadTxMode, noTrace())
		defer txn.End()
		if _, err := txn.Range(s.tb.Context(), []byte(key), end, options); err != nil {
			s.tb.Error(err)
		}
	})
}

// scrub makes one pass over all keys.
func (s *testStore) scrub() { s.scrubUpTo(s.Rev()) }

// scrubUpTo makes one pass over the keys that have not changed after a revision, and returns their number.
func (s *testStore) scrubUpTo(revision int64) (checked int) {
	var from []byte
	for {
		next, records, _ := s.Scrub(from, revision, 7, 1<<20)
		checked += records
		if next == nil {
			return checked
		}
		from = next
	}
}

func (s *testStore) expectDamage(want int) {
	s.tb.Helper()
	if got := len(s.Damage()); got != want {
		s.tb.Fatalf("%d records are damaged, want %d", got, want)
	}
}
