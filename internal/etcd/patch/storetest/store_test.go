//go:build patched

package storetest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"testing"

	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
)

// writeRandomly makes one transaction, which may read its own changes and change a key twice.
func writeRandomly(s *testStore, random *rand.Rand) {
	key := func() []byte { return fmt.Appendf(nil, "key%02d", random.IntN(40)) }
	txn := s.Write(noTrace())
	defer txn.End()

	for range 1 + random.IntN(4) {
		switch random.IntN(8) {
		case 0:
			txn.DeleteRange(key(), key())
		case 1:
			txn.DeleteRange(key(), nil)
		case 2:
			_, err := txn.Range(s.tb.Context(), key(), allKeys, mvcc.RangeOptions{Limit: random.Int64N(5)})
			s.must(err)
		default:
			txn.Put(key(), make([]byte, random.IntN(3)), lease.LeaseID(random.IntN(2)))
		}
	}
}

func TestDigestDependsOnlyOnTheWrites(t *testing.T) {
	plain := newStore(t)
	busy := newStore(t)
	plainRandom := rand.New(rand.NewPCG(1, 2))
	busyRandom := rand.New(rand.NewPCG(1, 2))

	revisions := map[uint64]int64{}
	for i := range 1000 {
		writeRandomly(plain, plainRandom)
		writeRandomly(busy, busyRandom)

		switch i % 50 {
		case 10, 35:
			busy.compact()
		case 20:
			busy.must(busy.backend.Defrag())
		case 11, 30:
			busy.close()
			busy.open()
		case 40:
			busy.Commit()
			busy.must(busy.Restore(busy.backend))
		}

		if plain.Digest() != busy.Digest() {
			t.Fatalf("the digests differ after transaction %d", i)
		}
		if other, seen := revisions[plain.Digest()]; seen && other != plain.Rev() {
			t.Fatalf("revisions %d and %d have the same digest", other, plain.Rev())
		}
		revisions[plain.Digest()] = plain.Rev()
		busy.scrub()
		busy.expectDamage(0)
	}

	plain.put("key", "one")
	busy.put("key", "other")
	if plain.Digest() == busy.Digest() {
		t.Error("different values have the same digest")
	}
	if busy.restores == 0 {
		t.Error("Restore has not called back")
	}
}

func TestConcurrentReadsFindNoDamage(t *testing.T) {
	s := newStore(t)
	ctx, stop := context.WithCancel(t.Context())
	var readers sync.WaitGroup
	readers.Go(func() {
		for ctx.Err() == nil {
			s.scrub()
		}
	})
	readers.Go(func() {
		for ctx.Err() == nil {
			if !s.serves("", allKeys, mvcc.RangeOptions{}) {
				t.Error("a range has failed")
			}
		}
	})

	random := rand.New(rand.NewPCG(3, 4))
	for i := range 3000 {
		writeRandomly(s, random)
		if i%500 == 0 {
			s.compact()
			s.must(s.backend.Defrag())
		}
	}
	stop()
	readers.Wait()
	s.expectDamage(0)
}

// damagedStore returns a store with the keys a, bank and c, in which the value of bank is damaged.
func damagedStore(t *testing.T) *testStore {
	s := newStore(t)
	s.put("a", "first")
	s.put("bank", "earlier")
	s.put("bank", "balance=1000")
	s.put("c", "last")
	s.replace("balance=1000", "balance=1008")
	return s
}

func TestOnlyRequestsThatReadDamagedRecordFail(t *testing.T) {
	s := damagedStore(t)
	// The second time, the damage is already known.
	for range 2 {
		for name, tc := range map[string]struct {
			key     string
			end     []byte
			options mvcc.RangeOptions
			want    bool
		}{
			"another key":         {key: "a", want: true},
			"the keys before it":  {end: allKeys, options: mvcc.RangeOptions{Limit: 1}, want: true},
			"the number of keys":  {end: allKeys, options: mvcc.RangeOptions{CountOnly: true}, want: true},
			"only the keys":       {end: allKeys, options: mvcc.RangeOptions{FastKeysOnly: true}, want: true},
			"an earlier revision": {key: "bank", options: mvcc.RangeOptions{Rev: 3}, want: true},
			"its own revision":    {key: "bank", options: mvcc.RangeOptions{Rev: 4}},
			"the key":             {key: "bank"},
			"all keys":            {end: allKeys},
		} {
			if got := s.serves(tc.key, tc.end, tc.options); got != tc.want {
				t.Errorf("%s: served is %v, want %v", name, got, tc.want)
			}
		}
	}
	if records := s.Damage(); len(records) != 1 || records[0].Main != damagedAt {
		t.Errorf("got the damaged records %+v, want one at revision %d", records, damagedAt)
	}
}

func TestOtherReadsNoteDamageAndReturnWhatEtcdWould(t *testing.T) {
	for name, begin := range map[string]func(*testStore) mvcc.TxnRead{
		"read":  func(s *testStore) mvcc.TxnRead { return s.Read(mvcc.SharedBufReadTxMode, noTrace()) },
		"write": func(s *testStore) mvcc.TxnRead { return s.Write(noTrace()) },
	} {
		s := damagedStore(t)
		for range 2 {
			txn := begin(s)
			r, err := txn.Range(t.Context(), []byte("bank"), nil, mvcc.RangeOptions{})
			txn.End()
			if err != nil || string(r.KVs[0].Value) != "balance=1008" {
				t.Errorf("%s transaction: got %v and error %v", name, r, err)
			}
			s.expectDamage(1)
			if !s.WriteReadDamage() || s.WriteReadDamage() {
				t.Errorf("%s transaction: the damage is not reported exactly once", name)
			}
		}

		// Only a comparison can lead to other changes than at the other members.
		if (s.doubts > 0) != (name == "read") {
			t.Errorf("%s transaction: the data is doubted %d times", name, s.doubts)
		}
	}
}

func TestScrubberSurvivesDamageAtWhichEtcdWouldExit(t *testing.T) {
	const revision = "\x00\x00\x00\x00\x00\x00\x00\x02_"
	for name, damage := range map[string]func(*testStore){
		"value":    func(s *testStore) { s.replace("balance", "bAlance") },
		"key":      func(s *testStore) { s.replace("bank", "bAnk") },
		"encoding": func(s *testStore) { s.replace("\x04bank", "\xffbank") },
		"revision": func(s *testStore) { s.replace(revision, strings.Replace(revision, "\x02", "\x01", 1)) },
	} {
		t.Run(name, func(t *testing.T) {
			s := newStore(t)
			s.put("bank", "balance=1000")
			damage(s)

			s.scrub()
			s.expectDamage(1)
			if s.serves("bank", nil, mvcc.RangeOptions{}) {
				t.Error("the damaged record is served")
			}
		})
	}
}

func TestScrubberSurvivesUnreadablePages(t *testing.T) {
	s := newStore(t)
	s.put("bank", strings.Repeat("large enough for a page of its own", 100))
	s.Commit()

	// Reading a mapped page beyond the end of the file raises the same signal as a failing disk.
	content, err := os.ReadFile(s.path)
	s.must(err)
	s.must(os.Truncate(s.path, 0))
	s.scrub()
	s.must(os.WriteFile(s.path, content, 0o600))
	s.expectDamage(1)
}

func TestDamageEndsWithTheRecord(t *testing.T) {
	for name, repair := range map[string]func(*testStore){
		"overwritten": func(s *testStore) { s.put("bank", "new") },
		"deleted":     func(s *testStore) { s.DeleteRange([]byte("bank"), nil) },
		"flipped back": func(s *testStore) {
			s.replace("balance=1008", "balance=1000")
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := damagedStore(t)
			s.scrub()
			s.Recheck(0)
			s.expectDamage(1)

			repair(s)
			s.put("later", "")
			s.compact()
			s.Recheck(0)
			s.scrub()
			s.expectDamage(0)
		})
	}
}

func TestDamageChangesDigestOnlyAtRestart(t *testing.T) {
	s := damagedStore(t)
	before := s.Digest()
	s.close()
	s.open()
	if s.Digest() == before {
		t.Error("the digest of the damaged file equals that of the records that were written")
	}
}

func TestScrubStopsAtItsLimits(t *testing.T) {
	s := newStore(t)
	for i := range 20 {
		s.put(fmt.Sprint("key", i), strings.Repeat("x", 1000))
	}

	if next, records, _ := s.Scrub(nil, s.Rev(), 5, 1<<20); records > 5 || next == nil {
		t.Errorf("a step of 5 records has checked %d, and continues at %q", records, next)
	}
	if next, records, _ := s.Scrub(nil, s.Rev(), 100, 1500); records > 2 || next == nil {
		t.Errorf("a step of 1,500 bytes has checked %d records, and continues at %q", records, next)
	}
}

func TestScrubGetsPastNewAndDeletedKeys(t *testing.T) {
	s := newStore(t)
	for i := range 20 {
		s.put(fmt.Sprint("old", i), "")
	}
	s.DeleteRange([]byte("old3"), nil)

	began := s.Rev()
	for i := range 5000 {
		s.put(fmt.Sprint("new", i), "")
	}
	if keys := s.Keys(began); keys != 19 {
		t.Errorf("the pass is paced for %d keys, want 19", keys)
	}
	if checked := s.scrubUpTo(began); checked != 19 {
		t.Errorf("the pass has checked %d records, want the 19 that existed when it began", checked)
	}
}
