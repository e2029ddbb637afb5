package mvcc

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/pkg/v3/traceutil"
)

// A store keeps at most dvMaxBuffers buffers of dvMaxBufferLen expectations, which is 2 MiB.
const (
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

// Read implements KV. etcd uses it for the comparisons of a transaction that writes.
func (s *DVStore) Read(mode ReadTxMode, trace *traceutil.Trace) TxnRead {
	return &dvTxnRead{TxnRead: s.watchableStore.Read(mode, trace), store: s}
}

// Range implements KV, and fails if it touches a damaged record. A watch then omits the previous value of a key,
// as after a compaction. The result is valid even so, because etcd's compaction reads its revision regardless.
func (s *DVStore) Range(ctx context.Context, key, end []byte, ro RangeOptions) (*RangeResult, error) {
	view := &dvRequestView{DVStore: s}
	tr := view.Read(ConcurrentReadTxMode, traceutil.TODO())
	defer tr.End()

	result, err := tr.Range(ctx, key, end, ro)
	if view.failed {
		return &RangeResult{Rev: tr.Rev()}, errors.New("mvcc: a record in the range is damaged")
	}
	return result, err
}

// WriteReadDamage reports whether a write has read a damaged record since the last call. The result of that
// write must then reach no client.
func (s *DVStore) WriteReadDamage() bool {
	return s.writeReadDamage.Load() && s.writeReadDamage.Swap(false)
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
	revision := dvRangeRevision(ro, tr.Rev())
	buffer := tr.store.buffers.take()
	expected := tr.store.expect(buffer, key, end, ro, tr.Rev(), tr.Rev())
	defer tr.store.buffers.put(expected)

	// A record that is known to be damaged is not read again, because etcd exits if it cannot decode it.
	known := tr.store.anyDamaged(expected, revision) || tr.store.anyLost(key, end, revision)
	if known && tr.request != nil {
		tr.request.failed = true
		return &RangeResult{Rev: tr.Rev()}, nil
	}

	result, err := tr.TxnRead.Range(ctx, key, end, ro)
	if err != nil {
		return result, err
	}

	switch intact := tr.store.check(result, expected, revision) && !known; {
	case intact:
	case tr.request != nil:
		tr.request.failed = true
	default:
		// The write may take another branch than at the other members.
		tr.store.writeReadDamage.Store(true)
		tr.store.observer.ComparedDamage()
	}
	return result, nil
}

// Range returns even a damaged record, as etcd's own does. An error would make etcd panic.
func (tw *dvTxnWrite) Range(ctx context.Context, key, end []byte, ro RangeOptions) (*RangeResult, error) {
	// The transaction sees its own changes, which have no hashes yet.
	current := tw.Rev()
	if len(tw.Changes()) > 0 {
		current++
	}
	revision := dvRangeRevision(ro, current)
	expected := tw.store.expect(nil, key, end, ro, current, tw.Rev())

	result, err := tw.TxnWrite.Range(ctx, key, end, ro)
	if err != nil {
		return result, err
	}

	known := tw.store.anyDamaged(expected, revision) || tw.store.anyLost(key, end, revision)
	if intact := tw.store.check(result, expected, revision); !intact || known {
		tw.store.writeReadDamage.Store(true)
		if end == nil && len(result.KVs) == 1 {
			tw.damagedReads = append(tw.damagedReads, &mvccpb.KeyValue{Key: key, Value: result.KVs[0].Value})
		}
	}
	return result, nil
}

// copiesDamage reports whether a change repeats a damaged value that the transaction has read, as a put with
// ignore_value does.
func (tw *dvTxnWrite) copiesDamage(change *mvccpb.KeyValue) bool {
	return slices.ContainsFunc(tw.damagedReads, func(read *mvccpb.KeyValue) bool {
		return bytes.Equal(read.Key, change.Key) && bytes.Equal(read.Value, change.Value)
	})
}

// dvRangeRevision returns the revision that a range reads, in a transaction that reads current by default.
func dvRangeRevision(ro RangeOptions, current int64) int64 {
	if ro.Rev <= 0 {
		return current
	}
	return ro.Rev
}

// expect appends an expectation for each record that a range will read, in order. current is the
// revision that the transaction reads by default, and hashed is the last one that has its hashes.
// The caller must have a transaction open, so that no compaction passes the revision of the range.
func (s *DVStore) expect(
	expected []dvExpectation, key, end []byte, ro RangeOptions, current, hashed int64,
) []dvExpectation {
	revision := dvRangeRevision(ro, current)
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
		index.dvVisit(key, end, visit)
	} else if ki := index.keyIndex(&keyIndex{key: key}); ki != nil {
		visit(ki)
	}
	return expected
}

// anyDamaged reports whether a range at the revision reads a record that is known to be damaged.
func (s *DVStore) anyDamaged(expected []dvExpectation, revision int64) bool {
	if len(expected) == 0 {
		return false
	}

	damaged := s.damage.list()
	if len(damaged) == dvMaxDamaged {
		return true
	}

	// The range reads every key between these two that exists at the revision.
	first := expected[0].key
	last := expected[len(expected)-1].key
	return slices.ContainsFunc(damaged, func(r dvDamaged) bool {
		return !r.lost && !r.key.Less(first) && !last.Less(r.key) && s.recordAt(r.key, revision) == r.revision
	})
}

// check compares the records of a range at the revision with their expectations, and notes those that fail.
// Records are matched by position, because their keys may be damaged too.
func (s *DVStore) check(result *RangeResult, expected []dvExpectation, revision int64) (intact bool) {
	if len(result.KVs) != len(expected) {
		return true // The range has read only the index.
	}

	intact = true
	for i, e := range expected {
		if e.hash == 0 {
			continue
		}
		if found := dvHashRecord(result.KVs[i]); found != e.hash {
			intact = false
			s.noteDamage(dvDamaged{key: e.key, revision: s.recordAt(e.key, revision), want: e.hash, found: found})
		}
	}
	return intact
}

// recordAt returns the revision of the record that a key has at the given one, or zero if it has none.
func (s *DVStore) recordAt(ki *keyIndex, revision int64) Revision {
	index := s.kvindex.dvTree()
	index.RLock()
	defer index.RUnlock()
	if ki.isEmpty() {
		return Revision{}
	}

	modified, _, _, _ := ki.get(s.lg, revision)
	return modified
}

// dvLatest returns the key's latest record. The caller must hold the lock of the index.
func (ki *keyIndex) dvLatest() dvRecord {
	return dvRecord{dvExpectation: dvExpectation{key: ki, hash: ki.dvHash}, revision: ki.modified}
}
