package cindex

import "sync/atomic"

// DVTerm returns the term of the entry at the consistent index, or 0 if the database does not record it.
// ConsistentIndex must have been called, because it loads both.
func (ci *consistentIndex) DVTerm() uint64 { return atomic.LoadUint64(&ci.term) }

func (f *fakeConsistentIndex) DVTerm() uint64 { return atomic.LoadUint64(&f.term) }
