//go:build patched

package storetest

import (
	"fmt"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
)

// damagedAt is the revision of the damaged record in damagedStore.
const damagedAt = 4

// restart reopens the store, and tells it of the damage that it had found.
func (s *testStore) restart() {
	damage := s.Damage()
	s.close()
	s.open()
	s.Remember(damage)
}

// events returns the first events of a watch that starts at a revision.
func (s *testStore) events(key string, from int64) []*mvccpb.Event {
	stream := s.NewWatchStream()
	defer stream.Close()
	_, err := stream.Watch(s.tb.Context(), 0, []byte(key), nil, from)
	s.must(err)
	return (<-stream.Chan()).Events
}

func TestOverwrittenRecordStaysDamagedUntilItIsCompacted(t *testing.T) {
	s := damagedStore(t)
	s.scrub()
	s.put("bank", "new")

	for range 2 {
		s.Recheck(0)
		if s.serves("bank", nil, mvcc.RangeOptions{Rev: damagedAt}) || !s.serves("bank", nil, mvcc.RangeOptions{}) {
			t.Error("the old record is served, or the new one is not")
		}
		if !s.HistoryHasDamage([]byte("a"), []byte{0}, damagedAt) || s.HistoryHasDamage([]byte("a"), nil, damagedAt) {
			t.Error("the history lacks the damage, or another key has it")
		}

		// etcd's compaction takes the revision from such a result, and ignores the error.
		r, err := s.Range(t.Context(), []byte("bank"), nil, mvcc.RangeOptions{Rev: damagedAt})
		if err == nil || len(r.KVs) > 0 || r.Rev != s.Rev() {
			t.Errorf("got %v and error %v for the previous value", r, err)
		}
		s.restart()
	}

	s.compact()
	s.Recheck(0)
	s.expectDamage(0)
}

func TestLaggingWatcherFindsDamage(t *testing.T) {
	s := damagedStore(t)
	if got := s.DamagedEvent(s.events("a", 1)); got != 0 {
		t.Errorf("the event of an intact key is damaged at revision %d", got)
	}
	if got := s.DamagedEvent(s.events("bank", 1)); got != damagedAt {
		t.Errorf("the damaged event has the revision %d, want %d", got, damagedAt)
	}
}

func TestTwoChangesInOneRevisionAreNoDamage(t *testing.T) {
	s := newStore(t)
	s.recreate("key", "first", "second")
	s.events("key", 1)
	s.expectDamage(0)
}

func TestCopyOfDamagedValueIsDamaged(t *testing.T) {
	s := damagedStore(t)
	txn := s.Write(noTrace())
	r, err := txn.Range(t.Context(), []byte("bank"), nil, mvcc.RangeOptions{})
	s.must(err)
	txn.Put([]byte("bank"), r.KVs[0].Value, lease.NoLease)
	txn.End()

	for range 2 {
		s.Recheck(1)
		if s.serves("bank", nil, mvcc.RangeOptions{}) || s.DamagedEvent(s.events("bank", s.Rev())) != s.Rev() {
			t.Error("the copy is served")
		}
		s.restart()
	}
}

func TestRememberedDamageIsNoDifferenceFromPeers(t *testing.T) {
	s := damagedStore(t)
	s.scrub()
	before := s.Digest()

	s.restart()
	if s.Digest() != before || s.serves("bank", nil, mvcc.RangeOptions{}) {
		t.Error("the digest has changed, or the damaged record is served")
	}

	s.replace("balance=1008", "balance=1000")
	s.restart()
	s.expectDamage(0)
}

func TestRecordThatTheIndexLosesAtRestartIsNotServedAsAbsent(t *testing.T) {
	const revision = "\x00\x00\x00\x00\x00\x00\x00\x02_"
	for name, damage := range map[string]func(*testStore){
		"key":      func(s *testStore) { s.replace("bank", "tank") },
		"revision": func(s *testStore) { s.replace(revision, strings.Replace(revision, "\x02", "\x00", 1)) },
	} {
		t.Run(name, func(t *testing.T) {
			s := newStore(t)
			s.put("bank", "balance=1000")
			s.put("other", "")
			before := s.Digest()
			damage(s)
			s.scrub()

			for range 2 {
				s.restart()
				if s.Digest() == before || s.serves("bank", nil, mvcc.RangeOptions{}) {
					t.Error("the digest hides the difference, or the key is served")
				}
			}

			s.put("bank", "new")
			if !s.serves("bank", nil, mvcc.RangeOptions{}) {
				t.Error("the new record is not served")
			}
		})
	}
}

func TestLeasesHaveDamageUntilBothTheLostAndTheDamagedKeyAreWritten(t *testing.T) {
	for _, keys := range [][]string{{"bank", "tank"}, {"tank", "bank"}} {
		s := newStore(t)
		s.Put([]byte("bank"), nil, 1)
		s.replace("bank", "tank")
		s.scrub()
		if s.LeasesHaveDamage() {
			t.Error("the keys count as wrong before they were attached from the database")
		}

		s.restart()
		for _, key := range keys {
			if !s.LeasesHaveDamage() {
				t.Errorf("%v: the keys count as right before %s was written", keys, key)
			}
			s.put(key, "")
			s.DeleteRange([]byte(key), nil)
		}
		if s.LeasesHaveDamage() {
			t.Errorf("%v: the keys still count as wrong", keys)
		}
	}
}

func TestDamagedValueLeavesLeasesIntact(t *testing.T) {
	s := damagedStore(t)
	s.scrub()
	s.restart()
	if s.LeasesHaveDamage() {
		t.Error("the keys of the leases count as wrong")
	}
}

func TestOverwritingAndCompactingEndsTheLossOfRecord(t *testing.T) {
	const revision = "\x00\x00\x00\x00\x00\x00\x00\x02_"
	for name, afterRepair := range map[string]func(*testStore){
		"rewritten after the compaction": func(s *testStore) {
			s.compact()
			s.put("bank", "newer")
		},
		"deleted before the compaction": func(s *testStore) {
			s.DeleteRange([]byte("bank"), nil)
			s.put("other", "")
			s.compact()
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newStore(t)
			s.put("bank", "balance=1000")
			s.put("other", "")
			s.replace(revision, strings.Replace(revision, "\x02", "\x00", 1))
			s.scrub()
			s.restart()

			s.compact()
			s.Recheck(0)
			s.expectDamage(1)

			s.put("bank", "new")
			afterRepair(s)
			s.Recheck(0)
			s.expectDamage(0)
		})
	}
}

func TestStoreWithTooMuchDamageServesNoRecord(t *testing.T) {
	s := newStore(t)
	s.put("intact", "")
	for i := range 1100 {
		s.put(fmt.Sprint("key", i), "balance=1000")
	}
	s.replace("balance=1000", "balance=1008")
	s.scrub()

	s.restart()
	if s.serves("key999", nil, mvcc.RangeOptions{}) {
		t.Error("a record for which there was no room is served")
	}
}

func TestRereadAnswersFromTheDatabaseAndFindsSharedDamage(t *testing.T) {
	damaged := damagedStore(t)
	intact := damagedStore(t)
	intact.replace("balance=1008", "balance=1000")
	intact.put("bank", "overwritten")

	found := damaged.Reread(damagedAt, 0)
	damaged.expectDamage(1)
	r := damaged.Damage()[0]
	if found != r.Found || intact.Reread(damagedAt, 0) != r.Want || intact.Reread(-1, 99) != 0 {
		t.Errorf("the answers do not match %+v", r)
	}
	intact.expectDamage(0)
}
