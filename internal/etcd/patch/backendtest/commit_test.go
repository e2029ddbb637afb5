//go:build patched

package backendtest

import (
	"testing"
	"time"

	"go.etcd.io/etcd/server/v3/storage/backend"
)

func (s *subject) apply(change func(backend.BatchTx)) {
	tx := s.BatchTx()
	tx.LockInsideApply()
	defer tx.Unlock()
	change(tx)
}

func (s *subject) commits() int64 { return s.Backend.(interface{ Commits() int64 }).Commits() }

func TestOnlyBatchedDeletesForceNoCommit(t *testing.T) {
	t.Setenv("ETCD_VERIFY", "assert")
	s := newSubject(t, func(_ *subject, cfg *backend.BackendConfig) { cfg.BatchInterval = time.Hour })
	defer s.Close()

	for b, want := range map[bucket]int64{leases: 0, users: 1} {
		s.apply(func(tx backend.BatchTx) { tx.UnsafePut(b, number(1), number(1)) })
		before := s.commits()
		s.apply(func(tx backend.BatchTx) { tx.UnsafeDelete(b, number(1)) })
		if got := s.commits() - before; got != want {
			t.Errorf("a delete in %v caused %d commits, want %d", b, got, want)
		}

		// etcd's self-check panics if a reader still sees the key.
		backend.VerifyBackendConsistency(s, nil, false, b)
	}
}
