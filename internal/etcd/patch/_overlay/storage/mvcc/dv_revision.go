package mvcc

// DVRevision returns the current revision. Unlike Rev, it opens no read transaction, which would wait
// for a defragmentation.
func (s *store) DVRevision() int64 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	s.revMu.RLock()
	defer s.revMu.RUnlock()
	return s.currentRev
}
