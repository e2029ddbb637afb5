package mvcc

// dvMaxComparedKeys bounds the keys that a search compares with the end of its range. Looking up the end instead
// costs about as much as that many comparisons.
const dvMaxComparedKeys = 32

// A dvIndex is etcd's index with faster searches of ranges.
//
// Such a search mostly waits for memory. For each key, etcd's reads four separate objects: the entry, the key, the
// generations and the revisions. A dvIndex usually reads only the entry. It uses no field of the data check.
type dvIndex struct{ *treeIndex }

// Revisions implements index.
func (x dvIndex) Revisions(key, end []byte, at int64, limit int, withTotalCount bool) (revisions []Revision, total int) {
	if end == nil {
		return x.treeIndex.Revisions(key, end, at, limit, withTotalCount)
	}

	x.RLock()
	defer x.RUnlock()
	x.dvVisit(key, end, func(ki *keyIndex) (more bool) {
		full := limit > 0 && len(revisions) >= limit
		if full && !withTotalCount {
			return false
		}

		if revision, exists := x.dvRecordAt(ki, at); exists {
			total++
			if !full {
				revisions = append(revisions, revision)
			}
		}
		return true
	})
	return revisions, total
}

// CountRevisions implements index.
func (x dvIndex) CountRevisions(key, end []byte, at int64) int {
	_, total := x.Revisions(key, end, at, 1, true)
	return total
}

// dvVisit is like unsafeVisit. In a long range it does not compare each key with the end, but looks up the entry at
// which to stop. The caller must hold the lock of the index.
func (ti *treeIndex) dvVisit(key, end []byte, visit func(*keyIndex) (more bool)) {
	var rest *keyIndex // the first entry of the range that has not been visited
	compared := 0
	ti.unsafeVisit(key, end, func(ki *keyIndex) (more bool) {
		if compared == dvMaxComparedKeys {
			rest = ki
			return false
		}
		compared++
		return visit(ki)
	})
	if rest == nil {
		return
	}

	var stop *keyIndex
	if len(end) > 0 {
		ti.tree.AscendGreaterOrEqual(&keyIndex{key: end}, func(ki *keyIndex) (more bool) {
			stop = ki
			return false
		})
	}
	ti.tree.AscendGreaterOrEqual(rest, func(ki *keyIndex) (more bool) { return ki != stop && visit(ki) })
}

// dvRecordAt returns the revision of the record that a key of the index has at the given one. The caller must hold
// the lock of the index.
func (ti *treeIndex) dvRecordAt(ki *keyIndex, at int64) (_ Revision, exists bool) {
	// A deletion adds a generation, and a compaction that leaves only an empty one removes the key from the index.
	// The last change of a key with one generation is therefore a put.
	if len(ki.generations) == 1 && ki.modified.Main <= at {
		return ki.modified, true
	}

	revision, _, _, err := ki.get(ti.lg, at)
	return revision, err == nil
}
