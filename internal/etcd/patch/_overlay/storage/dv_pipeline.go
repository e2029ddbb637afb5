package storage

// DVSegmentFailed reports whether the WAL has failed to allocate its next segment. It does not block.
func (st *storage) DVSegmentFailed() bool {
	// The lock is unavailable only while the WAL is being closed, or reopened with a new attempt.
	if !st.mux.TryRLock() {
		return false
	}
	defer st.mux.RUnlock()

	return st.w.DVSegmentFailed()
}
