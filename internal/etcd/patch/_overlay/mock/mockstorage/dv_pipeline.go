package mockstorage

// DVSegmentFailed completes the patched interface storage.Storage, for etcd's own tests.
func (p *StorageRecorder) DVSegmentFailed() bool { return false }
