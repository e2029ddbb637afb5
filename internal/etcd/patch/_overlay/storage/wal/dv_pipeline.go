package wal

// DVSegmentFailed reports whether the allocation of the next segment has failed. The error then waits for the next
// cut, which returns it. DVSegmentFailed must not be called concurrently with Close. It does not take the WAL's lock,
// which a sync holds for as long as the disk hangs.
func (w *WAL) DVSegmentFailed() bool { return w.fp != nil && len(w.fp.errc) > 0 }
