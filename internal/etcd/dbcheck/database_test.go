package dbcheck

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/pkg/v3/traceutil"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
)

// unwatched stands in for a store with watchers, which would poll throughout a test's virtual time.
type unwatched struct {
	mvcc.KV
	mvcc.Watchable
}

// newEmptyStore returns a store that commits only on request.
func newEmptyStore(t testing.TB) (mvcc.WatchableKV, backend.Backend) {
	cfg := backend.DefaultBackendConfig(zap.NewNop())
	cfg.Path, cfg.BatchInterval, cfg.UnsafeNoFsync = filepath.Join(t.TempDir(), "db"), time.Hour, true
	b := backend.New(cfg)
	kv := mvcc.NewStore(zap.NewNop(), b, new(lease.FakeLessor), mvcc.StoreConfig{})
	t.Cleanup(func() {
		kv.Close()
		b.Close()
	})
	return unwatched{KV: kv}, b
}

// newStore returns a store that is filled with more keys than keysPerRead.
func newStore(t *testing.T, lastValue string) (mvcc.KV, backend.Backend) {
	kv, b := newEmptyStore(t)
	for i := range 3 * keysPerRead {
		kv.Put(fmt.Append(nil, i%(2*keysPerRead)), []byte("v"), lease.NoLease)
	}
	kv.DeleteRange([]byte("7"), nil)
	kv.Put([]byte("z"), []byte(lastValue), lease.NoLease)
	return kv, b
}

func TestChecksumsDependOnlyOnStoredData(t *testing.T) {
	kv, b := newStore(t, "x")
	revision := kv.Rev()
	sums := func(kv mvcc.KV, b backend.Backend) digest {
		t.Helper()
		keys, err := keysSum(t.Context(), kv, revision)
		if err != nil {
			t.Fatal(err)
		}
		return digest{Changes: changesSum(b, revision-recentRevisions, revision), Keys: keys}
	}
	want := sums(kv, b)
	for _, step := range []struct {
		name string
		do   func() error
	}{
		{"a commit", func() error { b.ForceCommit(); return nil }},
		{"a later write", func() error { kv.Put([]byte("z"), nil, lease.NoLease); return nil }},
		{"a compaction", func() error {
			done, err := kv.Compact(traceutil.Get(t.Context()), revision-recentRevisions)
			if err == nil {
				<-done
			}
			return err
		}},
		{"defragmentation", b.Defrag},
	} {
		if err := step.do(); err != nil {
			t.Fatal(err)
		}
		if got := sums(kv, b); got != want {
			t.Errorf("after %s: got %+v, want %+v", step.name, got, want)
		}
	}
	if got := sums(newStore(t, "y")); got.Changes == want.Changes || got.Keys == want.Keys {
		t.Errorf("sums with a different value = %+v, want both to differ from %+v", got, want)
	}
}
