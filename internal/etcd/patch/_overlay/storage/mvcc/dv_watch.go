package mvcc

import (
	"bytes"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// dvMaxEventLookups bounds the events whose keys are looked up at a time. A write that waits for the lock of the
// index makes all ranges wait too.
const dvMaxEventLookups = 256

// DamagedEvent returns the revision of an event that is a damaged record, or zero if there is none.
func (s *DVStore) DamagedEvent(events []*mvccpb.Event) (revision int64) {
	damaged := s.damage.list()
	if len(damaged) == 0 {
		return 0
	}

	for _, e := range slices.Backward(events) {
		if len(damaged) == dvMaxDamaged {
			return e.Kv.ModRevision
		}

		// The hash identifies a record whose key or revision is damaged.
		hash := dvHashRecord(e.Kv)
		for _, r := range damaged {
			if r.found == hash || (r.revision.Main == e.Kv.ModRevision && bytes.Equal(r.key.key, e.Kv.Key)) {
				return r.revision.Main
			}
		}
	}
	return 0
}

// HistoryHasDamage reports whether a watch that starts at a revision would be due a damaged record. It would
// silently miss one that is lost or has a damaged key. The range is given as in etcd's API.
func (s *DVStore) HistoryHasDamage(key, end []byte, from int64) bool {
	if from <= 0 || from < s.compacted.Load() {
		return false
	}

	switch {
	case len(end) == 0:
		end = nil
	case bytes.Equal(end, []byte{0}):
		end = []byte{}
	}
	return slices.ContainsFunc(s.damage.list(), func(r dvDamaged) bool {
		return r.revision.Main >= from && r.isIn(key, end)
	})
}

// checkEvents checks the keys' latest records among the events that have just been read from the database,
// for watchers that catch up to the revision current. s is nil if the data check is off. The caller must keep
// compactions and Restore from beginning.
func (s *DVStore) checkEvents(events []*mvccpb.Event, current int64) {
	if s == nil {
		return
	}

	// An event lacks the sub-revision, so it may be an earlier change in the same transaction.
	for _, r := range s.doubtEvents(events, current) {
		tx := s.b.ReadTx()
		tx.RLock()
		s.checkRecord(tx, r)
		tx.RUnlock()
	}
}

// doubtEvents returns the latest records that their events do not match. It hashes them without a lock.
func (s *DVStore) doubtEvents(events []*mvccpb.Event, current int64) (doubted []dvRecord) {
	var latest []dvRecord
	for chunk := range slices.Chunk(events, dvMaxEventLookups) {
		latest = s.appendLatest(latest[:0], chunk, current)
		for i, r := range latest {
			if r.hash != 0 && r.hash != dvHashRecord(chunk[i].Kv) {
				doubted = append(doubted, r)
			}
		}
	}
	return doubted
}

// appendLatest appends for each event the latest record of its key, or zero if the key has changed since.
func (s *DVStore) appendLatest(records []dvRecord, events []*mvccpb.Event, current int64) []dvRecord {
	index := s.kvindex.dvTree()
	index.RLock()
	defer index.RUnlock()

	probe := new(keyIndex)
	for _, e := range events {
		var r dvRecord
		probe.key = e.Kv.Key
		if ki := index.keyIndex(probe); ki != nil && ki.modified.Main <= min(e.Kv.ModRevision, current) {
			r = ki.dvLatest()
		}
		records = append(records, r)
	}
	return records
}
