package mvcc

import (
	"bytes"
	"cmp"
	"slices"
	"sync"

	"go.uber.org/zap"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/client/pkg/v3/verify"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/schema"
)

const (
	// dvBatchRecords is the number of records from which on a batch is sorted and added to the index. Such a batch
	// takes about 6 MB. A larger one is no faster.
	dvBatchRecords = 60_000
	// dvMaxBatches bounds the batches of a rebuild. One is read, one is sorted and one is added to the index at
	// the same time.
	dvMaxBatches = 3
)

// dvRebuildIndex replaces the loop of restore that reads the records between two revisions. It builds the same
// index, and notes the same leases. Like restoreIntoIndex, it returns a channel with the last record's revision.
//
// etcd copies every value, and searches the index in the order of the revisions, which misses the CPU's caches at most
// levels of the tree. dvRebuildIndex copies only keys, and sorts the records in batches, so that consecutive searches
// take nearly the same path.
//
// The caller must hold s.mu and the lock of tx, and the index must be empty.
func (s *store) dvRebuildIndex(tx backend.ReadTx, from, to []byte, leases map[string]lease.LeaseID) <-chan int64 {
	index := s.kvindex.dvTree()
	empty := make(chan *dvBatch, dvMaxBatches)
	filled := make(chan *dvBatch, dvMaxBatches)
	sorted := make(chan *dvBatch, dvMaxBatches)
	for range dvMaxBatches {
		empty <- new(dvBatch)
	}

	var stages sync.WaitGroup
	stages.Go(func() {
		for batch := range filled {
			batch.sort()
			sorted <- batch
		}
		close(sorted)
	})
	stages.Go(func() {
		for batch := range sorted {
			batch.moveTo(index)
			empty <- batch
		}
	})

	scan := dvScan{lg: s.lg, tx: tx, from: from, to: to, leases: leases, revision: 1}
	for !scan.done {
		batch := <-empty
		for !scan.done && len(batch.records) < dvBatchRecords {
			batch.records = scan.appendChunk(batch.records)
		}
		filled <- batch
	}
	close(filled)
	stages.Wait()

	revision := make(chan int64, 1)
	revision <- scan.revision
	return revision
}

// A dvScan reads the records of a database in the order of their revisions.
type dvScan struct {
	lg       *zap.Logger
	tx       backend.ReadTx
	from, to []byte // the revisions that remain to be read

	leases   map[string]lease.LeaseID // of the keys that have one
	revision int64                    // of the last record
	done     bool
}

// A dvScanned is what the index needs of a record.
type dvScanned struct {
	key      []byte // valid only during the scan's transaction
	revision Revision
	created  int64
	version  int64
	hash     uint64
	deleted  bool
}

// appendChunk appends the next records, in the same steps as restore.
func (s *dvScan) appendChunk(records []dvScanned) []dvScanned {
	keys, values := s.tx.UnsafeRange(schema.Key, s.from, s.to, int64(restoreChunkKeys))
	records = slices.Grow(records, len(keys))
	for i := range keys {
		records = append(records, s.read(BytesToBucketKey(keys[i]), values[i]))
	}

	s.done = len(keys) < restoreChunkKeys
	if !s.done {
		next := records[len(records)-1].revision
		next.Sub++
		s.from = RevToBytes(next, NewRevBytes())
	}
	return records
}

func (s *dvScan) read(at BucketKey, encoded []byte) dvScanned {
	var kv mvccpb.KeyValue
	if err := dvDecodeRecord(encoded, &kv); err != nil {
		s.lg.Fatal("failed to unmarshal mvccpb.KeyValue", zap.Error(err))
	}

	// Verify reads the environment, which is too slow for every record.
	if at.Main < s.revision {
		verify.Verify("revision shouldn't be less than the previous revision", func() (bool, map[string]any) {
			return false, map[string]any{"revision": at.Main, "previous revision": s.revision}
		})
	}
	s.revision = at.Main

	if id := lease.LeaseID(kv.Lease); id != lease.NoLease && !at.tombstone {
		s.leases[string(kv.Key)] = id
	} else {
		delete(s.leases, string(kv.Key))
	}

	record := dvScanned{
		key:      kv.Key,
		revision: at.Revision,
		created:  kv.CreateRevision,
		version:  kv.Version,
		deleted:  at.tombstone,
	}
	if dvHashing.Load() && !record.deleted {
		record.hash = dvHashRecord(&kv)
	}
	return record
}

// A dvBatch holds consecutive records of a scan.
type dvBatch struct {
	records []dvScanned
	// order holds the positions of the records, which are too large to be moved by a sort.
	order []int
}

// sort orders the records by their keys. Those of one key stay in the order of the scan.
func (b *dvBatch) sort() {
	b.order = slices.Grow(b.order, len(b.records))
	for i := range b.records {
		b.order = append(b.order, i)
	}
	slices.SortFunc(b.order, func(i, j int) int {
		return cmp.Or(bytes.Compare(b.records[i].key, b.records[j].key), i-j)
	})
}

// moveTo adds the sorted records to the index, and empties the batch.
func (b *dvBatch) moveTo(index *treeIndex) {
	index.Lock()
	defer index.Unlock()

	var ki *keyIndex
	for _, i := range b.order {
		r := &b.records[i]
		if ki == nil || !bytes.Equal(ki.key, r.key) {
			ki = index.dvEntry(r.key)
		}
		ki.dvRestore(index.lg, r)
	}

	b.records = b.records[:0]
	b.order = b.order[:0]
}

// dvEntry returns the entry of a key. If there is none, it adds one without generations. The caller must hold the
// lock of the index.
func (ti *treeIndex) dvEntry(key []byte) *keyIndex {
	// Most keys of a large database are new, and then one search is enough.
	added := &keyIndex{key: bytes.Clone(key)}
	known, replaced := ti.tree.ReplaceOrInsert(added)
	if !replaced {
		return added
	}
	ti.tree.ReplaceOrInsert(known)
	return known
}

// dvRestore adds the key's next record, as restoreIntoIndex does.
func (ki *keyIndex) dvRestore(lg *zap.Logger, r *dvScanned) {
	ki.dvHash = r.hash

	switch first := len(ki.generations) == 0; {
	case first && r.deleted:
		ki.restoreTombstone(lg, r.revision.Main, r.revision.Sub)
	case first:
		ki.restore(lg, Revision{Main: r.created}, r.revision, r.version)
	case r.deleted:
		if err := ki.tombstone(lg, r.revision.Main, r.revision.Sub); err != nil {
			lg.Warn("tombstone encountered error", zap.Error(err))
		}
	default:
		ki.put(lg, r.revision.Main, r.revision.Sub)
	}
}
