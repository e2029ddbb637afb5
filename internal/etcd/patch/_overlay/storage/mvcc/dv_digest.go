package mvcc

import (
	"context"
	"encoding/binary"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"
	"go.uber.org/zap"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/pkg/v3/traceutil"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/storage/backend"
)

// dvRevisionWeight is what each revision adds to the digest. It is odd, so that no two revisions
// add the same.
const dvRevisionWeight = 0x9e3779b97f4a7c15

// A DVStore is etcd's store with a hash of the latest record of every live key. The hashes are kept in
// the key index, and nothing is added to the database.
//
// Reads compare the records with their hashes and note those that fail. They return what etcd's own
// store would, except through Serve and Range.
type DVStore struct {
	*watchableStore
	observer DVObserver

	digest atomic.Uint64
	// These fields repeat etcd's currentRev and compactMainRev, whose locks a snapshot holds for a long time.
	revision  atomic.Int64
	compacted atomic.Int64

	damage          dvDamage
	writeReadDamage atomic.Bool
	recreations     dvRecreations
	buffers         dvBuffers
	// probe is the item with which a write searches the index, whose lock guards it. A local variable
	// would escape to the heap.
	probe keyIndex
}

// A DVObserver learns of the changes that may make a store's data wrong, before any reader sees them.
type DVObserver interface {
	// Restoring and Restored are called before and after a snapshot replaces the store's contents.
	Restoring()
	Restored(backend.Backend)
	// ComparedDamage is called when the outcome of a write depends on a damaged record. It must not block.
	ComparedDamage()
}

// DVNew is like New.
func DVNew(lg *zap.Logger, b backend.Backend, le lease.Lessor, cfg StoreConfig, observer DVObserver) *DVStore {
	dvEnabled.Store(true)
	dvHashing.Store(true)
	s := &DVStore{
		watchableStore: newWatchableStore(lg, b, le, cfg),
		observer:       observer,
		damage:         dvDamage{added: make(chan struct{}, 1)},
		buffers:        make(dvBuffers, dvMaxBuffers),
	}
	s.recomputeDigest()

	// Every transaction must begin in one of the methods below.
	s.ReadView = &readView{kv: s}
	s.WriteView = &writeView{kv: s}
	if le != nil {
		le.SetRangeDeleter(func() lease.TxnDelete { return s.Write(traceutil.Get(context.Background())) })
	}

	s.dvStart(s)
	return s
}

func (ti *treeIndex) dvTree() *treeIndex { return ti }

// Digest returns the sum of the hashes of all live keys and of the revision. It does not depend on
// compaction. Damage that occurs after a record was written or restored does not change it.
func (s *DVStore) Digest() uint64 { return s.digest.Load() }

// Revisions returns the current revision and that of the last compaction. It does not wait for the database.
func (s *DVStore) Revisions() (current, compacted int64) {
	return s.revision.Load(), s.compacted.Load()
}

// Compact implements KV.
func (s *DVStore) Compact(trace *traceutil.Trace, revision int64) (<-chan struct{}, error) {
	for _, r := range s.damage.list() {
		s.noteReplacement(r)
	}

	done, err := s.watchableStore.Compact(trace, revision)
	if err == nil {
		s.compacted.Store(revision)
		s.recreations.compact(revision)
	}
	return done, err
}

// Restore implements KV.
func (s *DVStore) Restore(b backend.Backend) error {
	s.observer.Restoring()
	if err := s.watchableStore.Restore(b); err != nil {
		return err
	}

	s.damage.clear()
	s.recomputeDigest()
	s.observer.Restored(b)
	return nil
}

// recomputeDigest adds up the hashes that dvRebuildIndex has left in the index. No write may be in
// progress.
func (s *DVStore) recomputeDigest() {
	s.revMu.RLock()
	s.revision.Store(s.currentRev)
	s.compacted.Store(s.compactMainRev)
	s.revMu.RUnlock()
	digest := uint64(s.revision.Load()) * dvRevisionWeight

	index := s.kvindex.dvTree()
	index.RLock()
	defer index.RUnlock()
	index.tree.Ascend(func(ki *keyIndex) bool {
		digest += ki.dvHash
		s.recreations.add(ki.dvRecreatedAt())
		return true
	})
	s.recreations.compact(s.compacted.Load())
	s.digest.Store(digest)
}

// dvHashRecord returns the hash of a record, which is never zero. It covers the fields instead of their
// encoding, because members may have written a record with different versions of etcd.
func dvHashRecord(kv *mvccpb.KeyValue) uint64 {
	var fields [6 * 8]byte
	le := binary.LittleEndian
	le.PutUint64(fields[0:], xxhash.Sum64(kv.Key))
	le.PutUint64(fields[8:], xxhash.Sum64(kv.Value))
	le.PutUint64(fields[16:], uint64(kv.CreateRevision))
	le.PutUint64(fields[24:], uint64(kv.ModRevision))
	le.PutUint64(fields[32:], uint64(kv.Version))
	le.PutUint64(fields[40:], uint64(kv.Lease))
	return max(xxhash.Sum64(fields[:]), 1)
}

// Write implements KV.
func (s *DVStore) Write(trace *traceutil.Trace) TxnWrite {
	return &dvTxnWrite{TxnWrite: s.watchableStore.Write(trace), store: s}
}

// A dvTxnWrite is a write transaction that updates the hashes and the digest.
type dvTxnWrite struct {
	TxnWrite
	store *DVStore
	// damagedReads holds the keys and values of the damaged records that the transaction has read singly.
	damagedReads []*mvccpb.KeyValue
}

// End updates the hashes before it makes the new revision visible, so no reader sees one without the other.
func (tw *dvTxnWrite) End() {
	if changes := tw.Changes(); len(changes) > 0 {
		revision := tw.Rev() + 1
		delta := uint64(dvRevisionWeight)
		for sub, kv := range changes {
			latest, growth := tw.store.replaceHash(kv)
			delta += growth
			if latest.hash != 0 && tw.copiesDamage(kv) {
				at := Revision{Main: revision, Sub: int64(sub)}
				tw.store.noteDamage(dvDamaged{key: latest.key, revision: at, found: latest.hash})
			}
		}
		tw.store.revision.Store(revision)
		tw.store.digest.Add(delta)
	}
	tw.TxnWrite.End()
}

// replaceHash stores the hash of a record that has just been written, and returns it. delta is how much the
// sum of all hashes has grown.
func (s *DVStore) replaceHash(kv *mvccpb.KeyValue) (_ dvExpectation, delta uint64) {
	var hash uint64
	if deleted := kv.CreateRevision == 0; !deleted {
		hash = dvHashRecord(kv)
	}

	index := s.kvindex.dvTree()
	index.Lock()
	defer index.Unlock()

	s.probe.key = kv.Key
	ki := index.keyIndex(&s.probe)
	delta = hash - ki.dvHash
	ki.dvHash = hash
	s.recreations.add(ki.dvRecreatedAt())
	return dvExpectation{key: ki, hash: hash}, delta
}
