package mvcc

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
