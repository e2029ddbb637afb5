package mvcc

import (
	"maps"
	"sync"
	"sync/atomic"
)

// dvKeepRecreated adds to kept the records of the compacted revision that follow a tombstone of that
// revision. etcd leaves them in the index, but deletes them from the database (etcd issue 22376). The key's
// index must have been compacted, so that only its first generation can have older records.
func (ki *keyIndex) dvKeepRecreated(compacted int64, kept map[Revision]struct{}) {
	for _, g := range ki.generations[1:] {
		for _, r := range g.revs {
			if r.Main > compacted {
				return
			}
			kept[r] = struct{}{}
		}
	}
}

// dvRecreatedAt returns the revision that has created the key if it has also deleted it, and otherwise zero.
// The caller must hold the lock of the index.
func (ki *keyIndex) dvRecreatedAt() int64 {
	n := len(ki.generations)
	if n < 2 || ki.generations[n-1].isEmpty() {
		return 0
	}

	previous := ki.generations[n-2].revs
	if created := ki.generations[n-1].revs[0].Main; created == previous[len(previous)-1].Main {
		return created
	}
	return 0
}

// dvRecreations tells when a compaction keeps a key that etcd's own would lose. It knows that before the
// compaction runs, which it does in the background.
type dvRecreations struct {
	kept atomic.Bool

	mu sync.Mutex // guards revisions
	// revisions holds those that have recreated a key and are not compacted. The index is larger.
	revisions map[int64]struct{}
}

// add takes the result of dvRecreatedAt.
func (r *dvRecreations) add(revision int64) {
	if revision == 0 {
		return
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if r.revisions == nil {
		r.revisions = map[int64]struct{}{}
	}
	r.revisions[revision] = struct{}{}
}

func (r *dvRecreations) compact(revision int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, ok := r.revisions[revision]; ok {
		r.kept.Store(true)
	}
	maps.DeleteFunc(r.revisions, func(other int64, _ struct{}) bool { return other <= revision })
}

// KeptRecreated reports whether, since the last call, the store has been compacted at a revision that has
// recreated a key, or has opened a database whose last compaction was such a one.
func (s *DVStore) KeptRecreated() bool { return s.recreations.kept.Swap(false) }
