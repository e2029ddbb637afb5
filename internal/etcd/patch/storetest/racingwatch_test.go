//go:build patched

package storetest

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/lease"

	"github.com/raftdv/dv/internal/dev/sweep"
)

// forWatchSeeds runs a test for several seeds. Most have limits so low that batches and streams overflow. Virtual
// time would make etcd's loop panic, and would keep writes from overlapping with passes.
func forWatchSeeds(t *testing.T, test func(*comparison)) {
	for seed := range sweep.Size[uint64](4, 200) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			lower(t, &resyncPeriod, time.Millisecond)
			if seed%4 != 3 {
				lower(t, &batchRevisions, 3+int(seed%7))
				lower(t, &watchersPerPass, 4)
				lower(t, &streamCapacity, 2)
			}
			test(newComparison(t, seed, 12, checked, unchecked))
		})
	}
}

// value returns a value that is sometimes so large that a few make a batch wait for the tick.
func value(random *rand.Rand) []byte {
	v := fmt.Append(nil, random.IntN(100))
	if random.IntN(20) == 0 {
		v = append(v, make([]byte, 100<<10)...)
	}
	return v
}

// change makes a transaction with a few puts and deletions, and returns its events.
func (c *comparison) change(s *subject, random *rand.Rand, operations int) (events []*mvccpb.Event) {
	txn := s.Write(noTrace())
	for range operations {
		if random.IntN(4) == 0 {
			txn.DeleteRange(c.key(random), nil)
		} else {
			txn.Put(c.key(random), value(random), lease.NoLease)
		}
	}
	changes := txn.Changes()
	txn.End() // This gives the deletions their revision.

	for _, kv := range changes {
		e := &mvccpb.Event{Kv: kv}
		if kv.CreateRevision == 0 {
			e.Type = mvccpb.Event_DELETE
		}
		events = append(events, e)
	}
	return events
}

// span returns one key, all from a key on, or those with a prefix.
func (c *comparison) span(random *rand.Rand) (key, end []byte) {
	key = c.key(random)
	return key, [][]byte{nil, allKeys, {key[0] + 1}}[random.IntN(3)]
}

// replaceDatabase moves the store to a copy of its database and closes the old one, as a snapshot does.
func (s *subject) replaceDatabase() error {
	var content bytes.Buffer
	snapshot := s.backend.Snapshot()
	_, err := snapshot.WriteTo(&content)
	s.path += "+"
	if err := errors.Join(err, snapshot.Close(), os.WriteFile(s.path, content.Bytes(), 0o600)); err != nil {
		return err
	}

	old := s.backend
	s.backend = openBackend(s.path)
	return errors.Join(s.Restore(s.backend), old.Close())
}

// Which watchers a compaction ends depends on the scheduler, so the events are compared with those of the writes.
func TestWatchersMissNothingWhileTheStoreIsWrittenAndCompacted(t *testing.T) {
	forWatchSeeds(t, func(c *comparison) {
		s := c.subjects[1]
		var history []*mvccpb.Event
		var writer sync.WaitGroup
		started := make(chan struct{}) // Ten writes follow each new watch.
		writes := rand.New(rand.NewPCG(c.random.Uint64(), 0))
		writer.Go(func() {
			for i := range 1500 {
				if i%10 == 0 {
					<-started
				}

				// A compaction removes all but the last change of a key in its revision, so each has only one.
				history = append(history, c.change(s, writes, 1)...)
				switch {
				case i%100 == 99:
					s.compact(s.Rev() - writes.Int64N(60))
				case i%300 == 52:
					if err := s.backend.Defrag(); err != nil {
						c.t.Error(err)
					}
				case i%300 == 152:
					if err := s.replaceDatabase(); err != nil {
						c.t.Error(err)
					}
				}
			}
		})

		type request struct {
			key, end []byte
			from     int64
		}
		var requests []request
		client := s.connect(c.t)
		defer client.Close()
		for range 150 {
			r := request{from: max(1, s.Rev()-c.random.Int64N(50))}
			r.key, r.end = c.span(c.random)
			requests = append(requests, r)
			client.RequestProgress(client.watch(r.key, r.end, r.from).id)
			started <- struct{}{}
			for client.receive(0) {
			}
		}
		writer.Wait()
		client.catchUp()

		for i, r := range requests {
			due := slices.DeleteFunc(slices.Clone(history), func(e *mvccpb.Event) bool {
				order := bytes.Compare(e.Kv.Key, r.key)
				inRange := r.end != nil && order > 0 && (len(r.end) == 0 || bytes.Compare(e.Kv.Key, r.end) < 0)
				return e.Kv.ModRevision < r.from || (order != 0 && !inRange)
			})
			w := client.watches[i]
			if w.compacted != 0 {
				due = due[:min(len(due), len(w.events))]
			}
			if got, want := describe(w.events), describe(due); !slices.Equal(got, want) {
				c.t.Fatalf("the watch %+v got\n%q\nwant\n%q", r, got, want)
			}
		}
		if s.checked.Damaged() {
			c.t.Error("a record counts as damaged")
		}
	})
}
