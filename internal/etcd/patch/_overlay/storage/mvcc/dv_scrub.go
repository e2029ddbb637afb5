package mvcc

import (
	"runtime/debug"
	"time"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/schema"
)

// dvMaxScrubTime is the time after which Scrub reads no further record. Its transaction delays
// compactions and defragmentations, and every record may have to come from a slow disk.
const dvMaxScrubTime = 2 * time.Millisecond

// Scrub checks the latest records of the next keys, in one short transaction. It returns after maxKeys
// keys, as soon as it has read maxBytes, or at the last key, where it sets finished and starts over.
// Deleted keys count until they are compacted.
//
// Only one goroutine may call Scrub and Recheck.
func (s *DVStore) Scrub(maxKeys, maxBytes int) (keys, bytes int, finished bool) {
	tx, revision := s.beginScrub()
	defer s.endScrub(tx)

	records := s.recordsFrom(s.scrubFrom, maxKeys+1)
	began := time.Now()
	for _, r := range records {
		exhausted := keys == maxKeys || bytes >= maxBytes || time.Since(began) > dvMaxScrubTime
		if keys > 0 && exhausted {
			s.scrubFrom = r.key.key
			return keys, bytes, false
		}

		keys++
		if r.hash == 0 || r.revision.Main > revision {
			continue // The key is deleted, or has just been written.
		}
		size, intact := dvReadRecord(tx, r)
		bytes += size
		if !intact {
			s.noteDamage(r)
		}
	}

	s.scrubFrom = nil
	return keys, bytes, true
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

// recordsFrom returns the latest records of at most limit keys, beginning at the given one.
func (s *DVStore) recordsFrom(key []byte, limit int) (records []dvRecord) {
	index := s.kvindex.dvTree()
	index.RLock()
	defer index.RUnlock()
	index.unsafeVisit(key, nil, func(ki *keyIndex) (more bool) {
		records = append(records, ki.dvLatest())
		return len(records) < limit
	})
	return records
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
