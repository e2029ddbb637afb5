package mvcc

// DVRevision returns the current revision of a store that New has returned. Unlike Rev, it opens no
// read transaction, which would wait for a defragmentation.
func DVRevision(kv WatchableKV) int64 {
	s := kv.(*watchableStore).store

	s.mu.RLock()
	defer s.mu.RUnlock()
	s.revMu.RLock()
	defer s.revMu.RUnlock()
	return s.currentRev
}
