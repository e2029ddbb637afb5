//go:build patched

package backendtest

import (
	"testing"
	"testing/synctest"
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

func TestTimerCommitsEachChangeWithinTheInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const interval = 100 * time.Millisecond
		s := newSubject(t, func(_ *subject, cfg *backend.BackendConfig) { cfg.BatchInterval = interval })
		put := func(tx backend.BatchTx) { tx.UnsafePut(state, number(1), number(1)) }
		commitsWithin := func(d time.Duration) int64 {
			before := s.commits()
			time.Sleep(d)
			synctest.Wait()
			return s.commits() - before
		}

		for _, between := range []func(){func() {}, s.ForceCommit, func() { _ = s.Defrag() }} {
			between()
			if n := commitsWithin(time.Hour + 37*time.Millisecond); n != 0 {
				t.Errorf("%d commits without a change", n)
			}

			// Further changes do not postpone the commit.
			s.apply(put)
			early := commitsWithin(interval / 2)
			s.apply(put)
			if due := commitsWithin(interval / 2); early != 0 || due != 1 {
				t.Errorf("%d commits in the first half of the interval and %d in the second, want 0 and 1", early, due)
			}
		}

		s.apply(put)
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		if n := commitsWithin(time.Hour); n != 0 {
			t.Errorf("%d commits after Close", n)
		}
	})
}
