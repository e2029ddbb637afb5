//go:build patched

package backendtest

import (
	"testing"
	"time"

	"go.etcd.io/etcd/server/v3/storage/backend"

	"github.com/raftdv/dv/internal/dev/poll"
)

func put(n int64, size int) func(backend.BatchTx) {
	return func(tx backend.BatchTx) { tx.UnsafeSeqPut(revisions, number(n), make([]byte, size)) }
}

func (s *subject) apply(change func(backend.BatchTx)) {
	tx := s.BatchTx()
	tx.LockInsideApply()
	defer tx.Unlock()
	change(tx)
}

func (s *subject) commits() int64 { return s.Backend.(interface{ Commits() int64 }).Commits() }

func TestOnlyBatchedDeletesForceNoCommit(t *testing.T) {
	t.Setenv("ETCD_VERIFY", "assert")
	for name, batchingOnly := range map[string]bool{"batching": true, "pipelined": false} {
		t.Run(name, func(t *testing.T) {
			s := newSubject(t, func(s *subject, cfg *backend.BackendConfig, _ *backend.DVOptions) {
				s.batchingOnly = batchingOnly
				cfg.BatchInterval = time.Hour
			})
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
		})
	}
}

func TestReadersDoNotWaitForTheLog(t *testing.T) {
	for name, commit := range map[string]func(*subject){
		"forced":   (*subject).ForceCommit,
		"delete":   func(s *subject) { s.apply(func(tx backend.BatchTx) { tx.UnsafeDelete(users, number(1)) }) },
		"periodic": func(s *subject) { s.apply(put(1, 1)) },
	} {
		t.Run(name, func(t *testing.T) {
			s := newSubject(t, nil)
			s.armed.Store(true)
			go commit(s)
			await(t, "a read", func() {
				<-s.held
				read(s.ReadTx(), func(tx backend.UnsafeReader) any { return dump(tx, state) })
			})
			s.proceed <- struct{}{}
			s.Close()
		})
	}
}

func TestBackgroundCommitEnlargesTheMemoryMap(t *testing.T) {
	const size = 1 << 20
	for name, overlap := range map[string]time.Duration{"alone": time.Millisecond, "with a waiter": time.Hour} {
		t.Run(name, func(t *testing.T) {
			s := newSubject(t, func(_ *subject, cfg *backend.BackendConfig, o *backend.DVOptions) {
				cfg.MmapSize, o.MaxOverlap = 0, overlap
			})
			s.hold(put(1, 1))
			s.release()
			s.hold(put(2, size))
			s.apply(func(tx backend.BatchTx) {
				_, values := tx.UnsafeRange(revisions, number(1), nil, 0)
				s.release()
				if overlap == time.Hour {
					await(t, "the wait for the commit", func() { dump(tx, state) })
					if values[0][0] != 0 {
						t.Error("a value changed when the file was mapped again")
					}
				}
			})
			poll.Until(t, "the commit has enlarged the file", func() bool { return s.Size() >= size })
			await(t, "Close", func() { s.Close() })
		})
	}
}

func TestWriterWaitsForTheCommitWhenTheQueueIsFull(t *testing.T) {
	const limit = 10
	for name, tc := range map[string]struct {
		changes int64
		size    int
	}{"changes": {limit, 1}, "bytes": {1, 32 << 20}} {
		t.Run(name, func(t *testing.T) {
			s := newSubject(t, func(_ *subject, cfg *backend.BackendConfig, _ *backend.DVOptions) { cfg.BatchLimit = limit })
			defer s.Close()
			s.hold(put(0, 1))
			before := s.commits()
			s.apply(func(tx backend.BatchTx) {
				for n := range tc.changes {
					put(n+1, tc.size)(tx)
				}
				go s.release()
			})
			if s.commits() == before {
				t.Error("the writer continued before the commit had finished")
			}
		})
	}
}

func TestRangeAfterBackgroundCommitReturnsEachKeyOnce(t *testing.T) {
	s := newSubject(t, nil)
	defer s.Close()
	count := func(tx backend.UnsafeReader) int {
		keys, _ := tx.UnsafeRange(revisions, number(0), number(9), 0)
		return len(keys)
	}
	s.hold(put(1, 1))
	during := read(s.ConcurrentReadTx(), count) // caches a copy of the buffer
	s.release()
	s.apply(func(tx backend.BatchTx) { dump(tx, state) }) // waits for the commit
	if after := read(s.ConcurrentReadTx(), count); during != 1 || after != 1 {
		t.Errorf("got %d keys during the commit and %d after it, want 1", during, after)
	}
}
