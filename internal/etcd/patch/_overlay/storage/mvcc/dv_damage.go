package mvcc

import (
	"bytes"
	"slices"
	"sync"
	"sync/atomic"

	"go.uber.org/zap"
)

// dvMaxDamaged bounds the number of damaged records that a store remembers. Once it has that many, it takes all
// records for damaged.
const dvMaxDamaged = 1024

// A DVDamaged describes a damaged record outside the store. It is the same type as datacheck.Record, which
// this package cannot import.
type DVDamaged = struct {
	Main, Sub int64
	Key       string
	Want      uint64
	Found     uint64
}

// A dvDamaged is a record that has failed its check, or was copied from one that has.
type dvDamaged struct {
	key      *keyIndex
	revision Revision
	want     uint64 // the hash of the record as it was written, or zero for a copy
	found    uint64 // the hash of what the database holds, or zero if that cannot be decoded
	// lost is set if a restart has rebuilt the index without the record. key is then not part of the index.
	lost bool
	// replacedAt is set for a lost record. It holds the revision of the key's next write, once that is known.
	replacedAt *atomic.Int64
}

// isIn reports whether the record's key is in a range, which is given as for Range.
func (r dvDamaged) isIn(key, end []byte) bool {
	if end == nil {
		return bytes.Equal(r.key.key, key)
	}
	return bytes.Compare(key, r.key.key) <= 0 && (len(end) == 0 || bytes.Compare(r.key.key, end) < 0)
}

// dvDamage holds the damaged records. Readers take no lock, and a sound store costs them one load.
type dvDamage struct {
	mu      sync.Mutex // serializes changes; no other lock is acquired while it is held
	records atomic.Pointer[[]dvDamaged]
	added   chan struct{}
}

// list returns the records in the order in which they were found. The caller must not modify them.
func (d *dvDamage) list() []dvDamaged {
	if records := d.records.Load(); records != nil {
		return *records
	}
	return nil
}

// add remembers a record, and reports whether it was unknown and there was room for it.
func (d *dvDamage) add(r dvDamaged) bool {
	d.mu.Lock()
	defer d.mu.Unlock()

	records := d.list()
	known := slices.ContainsFunc(records, func(other dvDamaged) bool {
		return other.revision == r.revision && other.lost == r.lost
	})
	if known || len(records) >= dvMaxDamaged {
		return false
	}
	d.records.Store(new(append(slices.Clip(records), r)))

	select {
	case d.added <- struct{}{}:
	default:
	}
	return true
}

func (d *dvDamage) remove(r dvDamaged) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.records.Store(new(slices.DeleteFunc(slices.Clone(d.list()), func(other dvDamaged) bool { return other == r })))
}

func (d *dvDamage) clear() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.records.Store(nil)
}

func (s *DVStore) noteDamage(r dvDamaged) {
	if added := s.damage.add(r); added {
		s.lg.Warn("a record in the database differs from the one that was written",
			zap.ByteString("key", r.key.key), zap.Int64("revision", r.revision.Main))
	}
}

// Damage returns the records that are known to be damaged, in the order in which they were found. It does
// not wait for the database.
func (s *DVStore) Damage() (records []DVDamaged) {
	for _, r := range s.damage.list() {
		records = append(records, DVDamaged{
			Main:  r.revision.Main,
			Sub:   r.revision.Sub,
			Key:   string(r.key.key),
			Want:  r.want,
			Found: r.found,
		})
	}
	return records
}

// Damaged reports whether Damage would return any record.
func (s *DVStore) Damaged() bool { return len(s.damage.list()) > 0 }

// DamageFound returns a channel that is signaled when Damage has a new record.
func (s *DVStore) DamageFound() <-chan struct{} { return s.damage.added }
