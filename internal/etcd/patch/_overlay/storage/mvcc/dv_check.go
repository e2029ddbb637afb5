package mvcc

import (
	"context"
	"slices"
	"sync"

	"go.uber.org/zap"

	"go.etcd.io/etcd/pkg/v3/traceutil"
)

const (
	// dvMaxDamaged bounds the number of damaged records that a store remembers. Further ones still fail
	// their checks.
	dvMaxDamaged = 64
	// A store keeps at most dvMaxBuffers buffers of dvMaxBufferLen expectations, which is 2 MiB.
	dvMaxBuffers   = 4
	dvMaxBufferLen = 32 << 10
)

// A dvExpectation is the hash that a key's record must have. The hash is zero if the record is not the
// key's latest, and then it cannot be checked.
type dvExpectation struct {
	key  *keyIndex
	hash uint64
}

// dvBuffers holds a few empty slices for reuse. Growing one costs a large range as much as its hashes do.
type dvBuffers chan []dvExpectation

func (b dvBuffers) take() []dvExpectation {
	select {
	case buffer := <-b:
		return buffer
	default:
		return nil
	}
}

func (b dvBuffers) put(buffer []dvExpectation) {
	if cap(buffer) > dvMaxBufferLen {
		return
	}

	// A stale pointer would keep a compacted key alive.
	clear(buffer)
	select {
	case b <- buffer[:0]:
	default:
	}
}

// A dvRecord identifies the latest record of a key.
type dvRecord struct {
	dvExpectation
	revision Revision
}

// dvDamage holds the records that have failed their check.
type dvDamage struct {
	mu      sync.RWMutex // guards records; no other lock is acquired while it is held
	records []dvRecord
}

// add remembers a record, and reports whether it was unknown and there was room for it.
func (d *dvDamage) add(r dvRecord) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.records) >= dvMaxDamaged || slices.Contains(d.records, r) {
		return false
	}
	d.records = append(d.records, r)
	return true
}

func (d *dvDamage) remove(r dvRecord) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.records = slices.DeleteFunc(d.records, func(known dvRecord) bool { return known == r })
}

func (d *dvDamage) clear() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.records = nil
}

func (d *dvDamage) list() []dvRecord {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return slices.Clone(d.records)
}

// Damage returns the number of records that are known to be damaged, and the revision of the one that
// was found first. It does not wait for the database.
func (s *DVStore) Damage() (records int, revision int64) {
	damaged := s.damage.list()
	if len(damaged) == 0 {
		return 0, 0
	}
	return len(damaged), damaged[0].revision.Main
}

func (s *DVStore) noteDamage(r dvRecord) {
	if added := s.damage.add(r); added {
		s.lg.Warn("a record in the database differs from the one that was written",
			zap.ByteString("key", r.key.key), zap.Int64("revision", r.revision.Main))
	}
}

// Read implements KV.
func (s *DVStore) Read(mode ReadTxMode, trace *traceutil.Trace) TxnRead {
	return &dvTxnRead{TxnRead: s.watchableStore.Read(mode, trace), store: s}
}

// Serve calls read with a view of the store for one read-only request of a client. It returns false
// if the request has touched a damaged record, and the caller must then discard the result.
//
// The view itself returns no error for such a record, because etcd would take that for a failed
// comparison in a transaction.
func (s *DVStore) Serve(read func(KV)) (intact bool) {
	view := &dvRequestView{DVStore: s}
	read(view)
	return !view.failed
}

type dvRequestView struct {
	*DVStore
	failed bool
}

func (v *dvRequestView) Read(mode ReadTxMode, trace *traceutil.Trace) TxnRead {
	return &dvTxnRead{TxnRead: v.watchableStore.Read(mode, trace), store: v.DVStore, request: v}
}

// A dvTxnRead is a read transaction that checks the records.
type dvTxnRead struct {
	TxnRead
	store   *DVStore
	request *dvRequestView // nil unless the transaction serves a read-only request
}

func (tr *dvTxnRead) Range(ctx context.Context, key, end []byte, ro RangeOptions) (*RangeResult, error) {
	buffer := tr.store.buffers.take()
	expected := tr.store.expect(buffer, key, end, ro, tr.Rev(), tr.Rev())
	defer tr.store.buffers.put(expected)

	// A record that is known to be damaged is not read again, because etcd exits if it cannot decode it.
	if tr.request != nil && tr.store.anyDamaged(expected) {
		tr.request.failed = true
		return &RangeResult{Rev: tr.Rev()}, nil
	}

	result, err := tr.TxnRead.Range(ctx, key, end, ro)
	if err != nil {
		return result, err
	}
	if intact := tr.store.check(result, expected); !intact && tr.request != nil {
		tr.request.failed = true
	}
	return result, nil
}

func (tw *dvTxnWrite) Range(ctx context.Context, key, end []byte, ro RangeOptions) (*RangeResult, error) {
	// The transaction sees its own changes, which have no hashes yet.
	current := tw.Rev()
	if len(tw.Changes()) > 0 {
		current++
	}
	expected := tw.store.expect(nil, key, end, ro, current, tw.Rev())

	result, err := tw.TxnWrite.Range(ctx, key, end, ro)
	if err == nil {
		tw.store.check(result, expected)
	}
	return result, err
}

// expect appends an expectation for each record that a range will read, in order. current is the
// revision that the transaction reads by default, and hashed is the last one that has its hashes.
// The caller must have a transaction open, so that no compaction passes the revision of the range.
func (s *DVStore) expect(
	expected []dvExpectation, key, end []byte, ro RangeOptions, current, hashed int64,
) []dvExpectation {
	revision := ro.Rev
	if revision <= 0 {
		revision = current
	}
	indexOnly := ro.CountOnly || ro.FastKeysOnly
	if indexOnly || revision > current || revision < s.compactMainRev {
		return expected
	}

	visit := func(ki *keyIndex) (more bool) {
		if ki.modified.Main <= min(revision, hashed) {
			if ki.dvHash != 0 {
				expected = append(expected, dvExpectation{key: ki, hash: ki.dvHash})
			}
		} else if _, _, _, err := ki.get(s.lg, revision); err == nil {
			expected = append(expected, dvExpectation{key: ki})
		}
		return ro.Limit <= 0 || int64(len(expected)) < ro.Limit
	}

	index := s.kvindex.dvTree()
	index.RLock()
	defer index.RUnlock()
	if end != nil {
		index.unsafeVisit(key, end, visit)
	} else if ki := index.keyIndex(&keyIndex{key: key}); ki != nil {
		visit(ki)
	}
	return expected
}

func (s *DVStore) anyDamaged(expected []dvExpectation) bool {
	return slices.ContainsFunc(s.damage.list(), func(r dvRecord) bool {
		return slices.Contains(expected, r.dvExpectation)
	})
}

// check compares the records of a range with their expectations, and notes those that fail. Records
// are matched by position, because their keys may be damaged too.
func (s *DVStore) check(result *RangeResult, expected []dvExpectation) (intact bool) {
	if len(result.KVs) != len(expected) {
		return true // The range has read only the index.
	}

	intact = true
	for i, e := range expected {
		if e.hash == 0 || e.hash == dvHashRecord(result.KVs[i]) {
			continue
		}

		intact = false
		if latest := s.latestRecord(e.key); latest.hash == e.hash {
			s.noteDamage(latest)
		}
	}
	return intact
}

// latestRecord returns what the index holds for a key now.
func (s *DVStore) latestRecord(ki *keyIndex) dvRecord {
	index := s.kvindex.dvTree()
	index.RLock()
	defer index.RUnlock()
	return ki.dvLatest()
}

// dvLatest returns the key's latest record. The caller must hold the lock of the index.
func (ki *keyIndex) dvLatest() dvRecord {
	return dvRecord{dvExpectation: dvExpectation{key: ki, hash: ki.dvHash}, revision: ki.modified}
}
