package mvcc

import (
	"slices"
	"sync/atomic"
)

// Remember takes the result of Damage in an earlier process, or at the sender of a snapshot. It must precede all
// writes to the database that was opened or restored, and ignores the records that this does not hold as they were
// found.
func (s *DVStore) Remember(records []DVDamaged) {
	tx, _ := s.beginScrub()
	defer s.endScrub(tx)

	for _, r := range records {
		damaged := dvDamaged{revision: Revision{Main: r.Main, Sub: r.Sub}, want: r.Want, found: r.Found}
		stored := dvReadRecord(tx, damaged.revision)
		if stored.hash != r.Found {
			continue
		}

		// The index was rebuilt from the damaged bytes. It has the record under another key, or not at all.
		if stored.absent || string(stored.key) != r.Key {
			lost := damaged
			lost.key = &keyIndex{key: []byte(r.Key)}
			lost.lost = true
			lost.replacedAt = new(atomic.Int64)
			s.noteDamage(lost)
			damaged.want = 0
		}

		damaged.key = s.restoreHash(stored.key, damaged)
		if damaged.key != nil {
			s.noteDamage(damaged)
		}
	}
}

// restoreHash returns the index's entry for a damaged record, or nil. If the record is the key's latest, the
// entry gets its right hash back, so that a restart does not turn damage into a difference from the peers.
func (s *DVStore) restoreHash(key []byte, r dvDamaged) *keyIndex {
	index := s.kvindex.dvTree()
	index.Lock()
	defer index.Unlock()

	ki := index.keyIndex(&keyIndex{key: key})
	if ki != nil && ki.modified == r.revision && r.want != 0 {
		s.digest.Add(r.want - ki.dvHash)
		ki.dvHash = r.want
	}
	return ki
}

// anyLost reports whether a range at the revision should have a record that the index lacks. It would show the
// key's previous record instead, or none.
func (s *DVStore) anyLost(key, end []byte, revision int64) bool {
	return slices.ContainsFunc(s.damage.list(), func(r dvDamaged) bool {
		return r.lost && r.isIn(key, end) && revision >= r.revision.Main && !s.isReplaced(r, revision)
	})
}

// LeasesHaveDamage reports whether the keys that are attached to the leases may be wrong, because etcd has attached
// them from a database with a lost record. That record's key is missing from its lease until the key is written again.
// If the record has a damaged key, that one is attached instead, until it is deleted or written.
func (s *DVStore) LeasesHaveDamage() bool {
	if !s.Damaged() {
		return false
	}

	s.store.mu.RLock() // A snapshot replaces the index.
	defer s.store.mu.RUnlock()

	damaged := s.damage.list()
	current := s.revision.Load()
	if len(damaged) == dvMaxDamaged || s.anyLost(nil, []byte{}, current) {
		return true
	}

	// Remember notes a record with a damaged key twice: as lost, and under that key.
	return slices.ContainsFunc(damaged, func(r dvDamaged) bool {
		isTwin := func(other dvDamaged) bool { return other.lost && other.revision == r.revision }
		return !r.lost && slices.ContainsFunc(damaged, isTwin) && s.recordAt(r.key, current) == r.revision
	})
}

// isReplaced reports whether the key of a lost record has been written after that record, and no later than the
// revision.
func (s *DVStore) isReplaced(r dvDamaged, revision int64) bool {
	s.noteReplacement(r)
	at := r.replacedAt.Load()
	return at != 0 && at <= revision
}

// noteReplacement looks in the index for the write that has followed a lost record. It must precede each
// compaction, which can remove that write, or the whole key.
func (s *DVStore) noteReplacement(r dvDamaged) {
	if !r.lost || r.replacedAt.Load() != 0 {
		return
	}

	index := s.kvindex.dvTree()
	index.RLock()
	defer index.RUnlock()
	ki := index.keyIndex(r.key)
	if ki == nil {
		return
	}

	for _, g := range ki.generations {
		if i := slices.IndexFunc(g.revs, func(w Revision) bool { return w.GreaterThan(r.revision) }); i >= 0 {
			r.replacedAt.CompareAndSwap(0, g.revs[i].Main)
			return
		}
	}
}
