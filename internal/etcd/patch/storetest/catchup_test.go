//go:build patched

package storetest

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/server/v3/lease"
)

// etcdsPace is the interval at which etcd serves lagging watchers.
const etcdsPace = 100 * time.Millisecond

var (
	busyKey  = []byte("busy")
	quietKey = []byte("quiet")
)

// withHistory runs a test in virtual time. In its stores, the revisions 2 to 101 are puts of busyKey, and a batch has
// ten revisions.
func withHistory(t *testing.T, test func(t *testing.T, etcd, patched *subject)) {
	for _, k := range []kind{checked, unchecked} {
		t.Run(string(k), func(t *testing.T) {
			lower(t, &batchRevisions, 10)
			lower(t, &streamCapacity, 8)
			synctest.Test(t, func(t *testing.T) {
				c := newComparison(t, 0, 1, k)
				for _, s := range c.subjects {
					s.putMany(busyKey, 100)
				}
				synctest.Wait()
				test(t, c.subjects[0], c.subjects[1])
			})
		})
	}
}

func (s *subject) putMany(key []byte, count int) {
	for range count {
		s.Put(key, nil, lease.NoLease)
	}
}

// await receives until w has the given number of events, and returns how long that took.
func (c *client) await(w *watch, events int) time.Duration {
	c.t.Helper()
	began := time.Now()
	for len(w.events) < events {
		if !c.receive(time.Minute) {
			c.t.Fatalf("got %d events, want %d", len(w.events), events)
		}
	}
	return time.Since(began)
}

func (w *watch) expect(t *testing.T, revisions ...int64) {
	t.Helper()
	var got []int64
	for _, e := range w.events {
		got = append(got, e.Kv.ModRevision)
	}
	if !slices.Equal(got, revisions) {
		t.Errorf("got events at the revisions %d, want %d", got, revisions)
	}
}

func between(first, last int64) (revisions []int64) {
	for r := first; r <= last; r++ {
		revisions = append(revisions, r)
	}
	return revisions
}

func TestLaggingWatcherDoesNotWaitForEtcdsTick(t *testing.T) {
	for name, lag := range map[string]func(*subject, *client) (w *watch, events int){
		"at a recent revision": func(_ *subject, c *client) (*watch, int) { return c.watch(busyKey, nil, 101), 1 },
		"with ten batches":     func(_ *subject, c *client) (*watch, int) { return c.watch(busyKey, nil, 1), 100 },
		"after a snapshot": func(s *subject, c *client) (*watch, int) {
			w := c.watch(busyKey, nil, 0)
			s.restore()
			s.putMany(busyKey, 1)
			return w, 1
		},
		"after its stream was full": func(s *subject, c *client) (*watch, int) {
			w := c.watch(busyKey, nil, 0)
			s.putMany(busyKey, 15)
			return w, 15
		},
	} {
		t.Run(name, func(t *testing.T) {
			withHistory(t, func(t *testing.T, etcd, patched *subject) {
				for _, s := range []*subject{etcd, patched, patched} {
					c := s.connect(t)
					if waited := c.await(lag(s, c)); (waited > etcdsPace/2) != (s == etcd) {
						t.Errorf("the watcher of the %s store has waited for %v", s.kind, waited)
					}
					c.Close()
				}
			})
		})
	}
}

func TestStalledClientIsServedAtEtcdsPace(t *testing.T) {
	withHistory(t, func(t *testing.T, etcd, patched *subject) {
		reference, c := etcd.connect(t), patched.connect(t)
		defer reference.Close()
		defer c.Close()
		reference.watch(busyKey, nil, 1)
		w := c.watch(busyKey, nil, 1)

		time.Sleep(etcdsPace / 2)
		for range 12 {
			time.Sleep(etcdsPace)

			// Only the first batch is early.
			if got, want := len(c.Chan()), len(reference.Chan()); got < want || got > want+1 {
				t.Fatalf("%d batches are queued, and %d in etcd's store", got, want)
			}
		}
		c.catchUp()
		w.expect(t, between(2, 101)...)
	})
}

func TestClientThatRepeatsACompactedWatchIsRefusedAtEtcdsPace(t *testing.T) {
	withHistory(t, func(t *testing.T, _, s *subject) {
		s.compact(50)
		c := s.connect(t)
		defer c.Close()

		began := time.Now()
		for range 11 {
			if w := c.watch(busyKey, nil, 49); !c.receive(time.Minute) || w.compacted != 50 {
				t.Fatalf("the watch got %+v, want a cancellation", w)
			}
		}
		if took := time.Since(began); took != 11*etcdsPace {
			t.Errorf("11 refusals took %v, want %v", took, 11*etcdsPace)
		}
	})
}

func TestUnannouncedWatcherIsServedAtEtcdsPace(t *testing.T) {
	withHistory(t, func(t *testing.T, etcd, patched *subject) {
		for _, s := range []*subject{etcd, patched} {
			time.Sleep(etcdsPace / 4)
			c := s.connect(t)
			if waited := c.await(c.create(busyKey, nil, 101), 1); waited != etcdsPace*3/4 {
				t.Errorf("the watcher of the %s store has waited for %v, want the next tick", s.kind, waited)
			}
			c.Close()
		}
	})
}

func TestStreamWhoseClientChoosesIDsIsServedAtEtcdsPace(t *testing.T) {
	withHistory(t, func(t *testing.T, _, s *subject) {
		c := s.connect(t)
		defer c.Close()
		id, err := c.Watch(t.Context(), 7, busyKey, nil, 101)
		if err != nil {
			t.Fatal(err)
		}
		c.DVAnnounce(id)

		began := time.Now()
		<-c.Chan()
		if waited := time.Since(began); waited != etcdsPace || c.DVWasAnnounced(id) {
			t.Errorf("the watcher has waited for %v, and its ID counts as used up: %t", waited, c.DVWasAnnounced(id))
		}
	})
}

func TestReplayDoesNotWaitForOneLongScanAfterAnother(t *testing.T) {
	withHistory(t, func(t *testing.T, _, s *subject) {
		c := s.connect(t)
		defer c.Close()
		resume := s.scans.pauseNext()
		replay := c.watch(busyKey, nil, 1)
		time.Sleep(time.Second)
		resume()

		// The long pass was hurried, so a tick comes first.
		time.Sleep(etcdsPace * 3 / 2)
		if batches := len(c.Chan()); batches != 2 {
			t.Fatalf("the replay has got %d batches, want one from each pass", batches)
		}

		later := s.connect(t)
		defer later.Close()
		later.watch(quietKey, nil, 1)
		synctest.Wait()

		c.await(replay, 50)
		if later.RequestProgressAll() {
			t.Error("the later watcher's scan has come before the replay's next batches")
		}
		c.await(replay, 100)
		later.catchUp()
	})
}

func TestLargeFirstBatchWaitsForTheTickAndStaysWhole(t *testing.T) {
	withHistory(t, func(t *testing.T, _, s *subject) {
		for range 30 {
			s.Put(quietKey, make([]byte, 64<<10), lease.NoLease)
		}
		c := s.connect(t)
		defer c.Close()

		w := c.watch(quietKey, nil, 102)
		if waited := c.await(w, 1); waited != etcdsPace || len(w.events) != 10 {
			t.Errorf("got %d events after %v, want a full batch at the tick", len(w.events), waited)
		}
		if waited := c.await(w, 30); waited > etcdsPace/2 {
			t.Errorf("the further batches took %v", waited)
		}
		w.expect(t, between(102, 131)...)
	})
}

func TestBacklogIsServedAtEtcdsPace(t *testing.T) {
	lower(t, &watchersPerPass, 4)
	withHistory(t, func(t *testing.T, _, s *subject) {
		c := s.connect(t)
		defer c.Close()
		for range 20 {
			c.create(quietKey, nil, 1)
		}

		// Each pass takes four watchers, and all passes follow one tick.
		if waited := c.await(c.watch(busyKey, nil, 101), 1); waited != etcdsPace {
			t.Errorf("the last watcher has waited for %v, want %v", waited, etcdsPace)
		}
		synctest.Wait()
		if !c.RequestProgressAll() {
			t.Error("some watchers still lag")
		}
		if read := s.scans.records.Load(); read < 5*100 {
			t.Errorf("%d records were read, want five scans", read)
		}
	})
}

// With each further pass, the watcher would have to wait for the scans of later ones, and could fall behind for good.
func TestWatcherCatchesUpInOnePassHoweverMuchIsWrittenMeanwhile(t *testing.T) {
	withHistory(t, func(t *testing.T, _, s *subject) {
		c := s.connect(t)
		defer c.Close()

		resume := s.scans.pauseNext()
		c.watch(quietKey, nil, 1)
		for _, writes := range []int{50, 25, 200} {
			synctest.Wait()
			s.putMany(busyKey, writes)
			previous := resume
			resume = s.scans.pauseNext()
			previous()
		}
		defer resume()

		// The last writes exceed half of those before, so no snapshot is read for them.
		synctest.Wait()
		if !c.RequestProgressAll() {
			t.Error("the watcher still lags")
		}
	})
}

func TestScanReadsOnlyWhatItsWatchersNeed(t *testing.T) {
	withHistory(t, func(t *testing.T, _, s *subject) {
		s.putMany(busyKey, 5000)
		s.Commit()
		c := s.connect(t)
		defer c.Close()

		// Both watchers are due at the first tick.
		for _, from := range []int64{1, 4000} {
			c.watch(busyKey, nil, from)
			synctest.Wait()
		}
		s.scans.records.Store(0)
		time.Sleep(etcdsPace * 3 / 2)

		if read, batches := s.scans.records.Load(), len(c.Chan()); read > 600 || batches != 3 {
			t.Errorf("%d records were read for %d batches, want one step for each of two watchers", read, batches)
		}
	})
}

// Each case acts while the scan for a watcher of quietKey is paused. That key was written at revision 102, and the store
// is at revision 122. etcd would hold the lock that each of these actions needs.
func TestNothingWaitsForTheScanOfAHistory(t *testing.T) {
	for _, test := range []struct {
		name      string
		act       func(*testing.T, *subject, *client)
		want      []int64
		compacted int64
	}{
		{"writes", func(_ *testing.T, s *subject, _ *client) { s.putMany(quietKey, 3) }, []int64{102, 123, 124, 125}, 0},
		{
			"writes of several batches",
			func(_ *testing.T, s *subject, _ *client) { s.putMany(quietKey, 25) },
			append([]int64{102}, between(123, 147)...), 0,
		},
		{"a compaction of the history", func(_ *testing.T, s *subject, _ *client) { s.compact(122) }, []int64{102}, 0},
		{"a compaction of later writes", func(_ *testing.T, s *subject, _ *client) {
			s.putMany(quietKey, 3)
			s.compact(125)
		}, []int64{102}, 125},
		{"a cancellation", func(_ *testing.T, _ *subject, c *client) { c.Cancel(0) }, nil, 0},
		{"a snapshot", func(_ *testing.T, s *subject, _ *client) {
			s.backend = &scanSpy{Backend: s.backend}
			s.restore()
			s.putMany(quietKey, 1)
		}, []int64{102, 123}, 0},
		{"a recent watcher", func(t *testing.T, _ *subject, c *client) {
			w := c.watch(busyKey, nil, 122)
			c.await(w, 1)
			w.expect(t, 122)
		}, []int64{102}, 0},
	} {
		t.Run(test.name, func(t *testing.T) {
			withHistory(t, func(t *testing.T, _, s *subject) {
				s.putMany(quietKey, 1)
				s.putMany(busyKey, 20)
				c := s.connect(t)
				defer c.Close()

				resume := s.scans.pauseNext()
				w := c.watch(quietKey, nil, 1)
				synctest.Wait()
				test.act(t, s, c)
				resume()

				c.catchUp()
				w.expect(t, test.want...)
				if w.compacted != test.compacted {
					t.Errorf("the watch was compacted at %d, want %d", w.compacted, test.compacted)
				}
			})
		})
	}

	// The watcher falls so far behind that the other loop takes it, and serves it as far as the stream allows.
	t.Run("the other loop", func(t *testing.T) {
		withHistory(t, func(t *testing.T, _, s *subject) {
			c := s.connect(t)
			defer c.Close()

			resume := s.scans.pauseNext()
			w := c.watch(busyKey, nil, 100)
			synctest.Wait()
			s.putMany(busyKey, 50)
			time.Sleep(etcdsPace / 2)
			resume()
			synctest.Wait()

			c.catchUp()
			w.expect(t, between(100, 151)...)
		})
	})
}
