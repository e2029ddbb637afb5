package mvcc

import (
	"runtime/debug"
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

		size, intact := dvReadRecord(tx, r)
		records++
		bytes += size
		if !intact {
			s.noteDamage(r)
		}
	}
	return next, records, bytes
}

// Recheck forgets the damaged records that have been overwritten or deleted. It also reads the one with
// the given number again, counting modulo their number, and forgets it if it is intact. That happens
// if the damage was in a cache.
func (s *DVStore) Recheck(number int) {
	damaged := s.damage.list()
	if len(damaged) == 0 {
		return
	}

	tx, _ := s.beginScrub()
	defer s.endScrub(tx)
	for i, r := range damaged {
		repaired := s.latestRecord(r.key) != r
		if !repaired && i == number%len(damaged) {
			_, repaired = dvReadRecord(tx, r)
		}
		if repaired {
			s.damage.remove(r)
		}
	}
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

// dvReadRecord reads a record and checks it. Unlike a range, it survives a record that is missing or
// cannot be decoded, and a page that is corrupt or unreadable. Stock etcd would keep running as long
// as no client asks for that record.
func dvReadRecord(tx backend.ReadTx, r dvRecord) (size int, intact bool) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if recover() != nil {
			intact = false
		}
	}()

	_, values := tx.UnsafeRange(schema.Key, RevToBytes(r.revision, NewRevBytes()), nil, 0)
	if len(values) != 1 {
		return 0, false
	}

	var kv mvccpb.KeyValue
	err := proto.Unmarshal(values[0], &kv)
	return len(values[0]), err == nil && dvHashRecord(&kv) == r.hash
}
