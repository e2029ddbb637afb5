//go:build patched

package storetest

import (
	"testing"

	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
)

// recreate deletes a key and writes it again in one revision, once for each value.
func (s *testStore) recreate(key string, values ...string) {
	txn := s.Write(noTrace())
	defer txn.End()
	for _, value := range values {
		txn.DeleteRange([]byte(key), nil)
		txn.Put([]byte(key), []byte(value), lease.NoLease)
	}
}

func (s *testStore) expectValue(key, want string) {
	s.tb.Helper()

	// A range would end the process if the record were missing.
	s.scrub()
	s.expectDamage(0)

	r, err := s.Range(s.tb.Context(), []byte(key), nil, mvcc.RangeOptions{})
	if err != nil || len(r.KVs) != 1 || string(r.KVs[0].Value) != want {
		s.tb.Fatalf("got %v and error %v for %q, want the value %q", r, err, key, want)
	}
}

func TestCompactionKeepsKeyThatItsRevisionHasRecreated(t *testing.T) {
	for _, values := range [][]string{{"new"}, {"between", "new"}} {
		s := newStore(t)
		s.put("key", "old")
		s.recreate("key", values...)

		// The second compaction removes the tombstone.
		for range 2 {
			s.compact()
			s.expectValue("key", "new")

			s.close()
			s.open()
			s.expectValue("key", "new")
			s.put("other", "")
		}
	}
}

func TestStoreTellsWhenItKeepsKeyThatEtcdLoses(t *testing.T) {
	s := newStore(t)
	s.put("key", "old")
	s.recreate("key", "new")
	s.put("other", "")
	s.compact()
	if s.KeptRecreated() {
		t.Error("a compaction at a later revision counts")
	}

	s.recreate("key", "newer")
	s.restart()
	s.compact()
	if !s.KeptRecreated() || s.KeptRecreated() {
		t.Error("the compaction does not count exactly once")
	}

	// The receiver of a snapshot finds the same.
	s.restart()
	if !s.KeptRecreated() {
		t.Error("the compacted database does not count")
	}
}
