package mvcc

import (
	"runtime/debug"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/schema"
)

const (
	// dvMaxScrubTime is the time after which Scrub reads no further record. Its transaction delays
	// compactions and defragmentations, and every record may have to come from a slow disk.
	dvMaxScrubTime = 2 * time.Millisecond
	// dvMaxScrubKeys bounds the keys that Scrub visits, because writes wait while it searches the index.
	dvMaxScrubKeys = 4096
)

// Keys returns the number of live keys that have not changed after the revision. It reads only the index, in
// steps between which writes can proceed.
func (s *DVStore) Keys(revision int64) (count int) {
	var from []byte
	for {
		s.store.mu.RLock() // A snapshot replaces the index.
		records, next := s.recordsFrom(from, revision, dvMaxScrubKeys)
		s.store.mu.RUnlock()

		count += len(records)
		if next == nil {
			return count
		}
		from = next
	}
}

// Scrub checks the latest records of the keys that begin at from, in one short transaction. It skips the
// keys that have changed after the given revision, and stops once it has read maxRecords or maxBytes. It
// returns the key at which to continue, or nil after the last one.
func (s *DVStore) Scrub(from []byte, revision int64, maxRecords, maxBytes int) (next []byte, records, bytes int) {
	tx, current := s.beginScrub()
	defer s.endScrub(tx)

	due, next := s.recordsFrom(from, min(revision, current), maxRecords)
	began := time.Now()
	for _, r := range due {
		exhausted := bytes >= maxBytes || time.Since(began) > dvMaxScrubTime
		if records > 0 && exhausted {
			return r.key.key, records, bytes
		}

		records++
		bytes += s.checkRecord(tx, r)
	}
	return next, records, bytes
}

// checkRecord reads a key's latest record, notes it if it is damaged, and returns its size.
func (s *DVStore) checkRecord(tx backend.ReadTx, r dvRecord) (size int) {
	stored := dvReadRecord(tx, r.revision)
	if stored.hash != r.hash {
		s.noteDamage(dvDamaged{key: r.key, revision: r.revision, want: r.hash, found: stored.hash})
	}
	return stored.size
}

// Reread returns the hash of the record that the database holds at a revision, or zero if it holds none that
// can be decoded. It also checks the record if that is its key's latest.
func (s *DVStore) Reread(main, sub int64) uint64 {
	tx, _ := s.beginScrub()
	defer s.endScrub(tx)

	revision := Revision{Main: main, Sub: sub}
	stored := dvReadRecord(tx, revision)
	if stored.hash == 0 {
		return 0
	}

	if latest, _ := s.recordsFrom(stored.key, main, 1); len(latest) == 1 && latest[0].revision == revision {
		s.checkRecord(tx, latest[0])
	}
	return stored.hash
}

// Recheck forgets the damaged records that a compaction has removed. Until then even an overwritten one is
// part of the history and of snapshots. Recheck also reads the one with the given number again, counting modulo
// their number, and forgets it if it is intact. That happens if the damage was in a cache.
func (s *DVStore) Recheck(number int) {
	damaged := s.damage.list()
	if len(damaged) == 0 {
		return
	}

	tx, _ := s.beginScrub()
	defer s.endScrub(tx)
	for i, r := range damaged {
		// A compaction removes a record first from the index, and then from the database.
		compacted := !s.isIndexed(r)
		if !compacted && i != number%len(damaged) {
			continue
		}

		stored := dvReadRecord(tx, r.revision)
		intact := r.want != 0 && stored.hash == r.want
		if intact || (compacted && stored.absent) {
			s.damage.remove(r)
		}
	}
}

func (s *DVStore) isIndexed(r dvDamaged) bool {
	if r.lost {
		return !s.isReplaced(r, s.compacted.Load())
	}

	index := s.kvindex.dvTree()
	index.RLock()
	defer index.RUnlock()
	return slices.ContainsFunc(r.key.generations, func(g generation) bool { return slices.Contains(g.revs, r.revision) })
}

// beginScrub opens a transaction in the same way as Read, and returns its revision.
func (s *DVStore) beginScrub() (tx backend.ReadTx, revision int64) {
	s.store.mu.RLock()
	s.revMu.RLock()
	defer s.revMu.RUnlock()

	tx = s.b.ConcurrentReadTx()
	tx.RLock()
	return tx, s.currentRev
}

func (s *DVStore) endScrub(tx backend.ReadTx) {
	tx.RUnlock()
	s.store.mu.RUnlock()
}

// recordsFrom returns the records of at most limit live keys that have not changed after the revision,
// beginning at the given key. next is the first key that it has not considered, or nil.
func (s *DVStore) recordsFrom(key []byte, revision int64, limit int) (records []dvRecord, next []byte) {
	index := s.kvindex.dvTree()
	index.RLock()
	defer index.RUnlock()

	visited := 0
	index.unsafeVisit(key, nil, func(ki *keyIndex) (more bool) {
		if len(records) == limit || visited == dvMaxScrubKeys {
			next = ki.key
			return false
		}

		visited++
		if ki.dvHash != 0 && ki.modified.Main <= revision {
			records = append(records, ki.dvLatest())
		}
		return true
	})
	return records, next
}

// A dvStored describes what the database holds at a revision.
type dvStored struct {
	absent bool
	size   int
	// These fields are zero unless the record can be decoded.
	key  []byte
	hash uint64
}

// dvReadRecord reads a record. Unlike a range, it survives a record that is missing or cannot be decoded,
// and a page that is corrupt or unreadable. Stock etcd would keep running as long as no client asks for
// that record.
func dvReadRecord(tx backend.ReadTx, revision Revision) (stored dvStored) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if recover() != nil {
			stored = dvStored{}
		}
	}()

	_, values := tx.UnsafeRange(schema.Key, RevToBytes(revision, NewRevBytes()), nil, 0)
	if len(values) != 1 {
		return dvStored{absent: true}
	}

	var kv mvccpb.KeyValue
	if err := proto.Unmarshal(values[0], &kv); err != nil {
		return dvStored{size: len(values[0])}
	}
	return dvStored{size: len(values[0]), key: kv.Key, hash: dvHashRecord(&kv)}
}
