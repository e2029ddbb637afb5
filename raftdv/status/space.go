package status

// Space describes the free space of an etcd member's file systems, in bytes, as df shows it. A pointer is nil if
// the file system has no such limit, or has not answered.
type Space struct {
	// DataFree is the free space for the database, and WALFree that for the WAL. Without --wal-dir, both describe
	// the same file system.
	DataFree *uint64 `json:"data_free_bytes,omitempty"`
	WALFree  *uint64 `json:"wal_free_bytes,omitempty"`
	// WALReserved is the space that etcd has allocated for its next WAL segment. It is not part of WALFree. A member
	// releases it when it stops, and allocates it again when it starts.
	WALReserved uint64 `json:"wal_reserved_bytes,omitempty"`
	// WALSegmentFailed is set if etcd has failed to allocate its next WAL segment. It does not try again, so it exits
	// when the present one is full, unless it is restarted first.
	WALSegmentFailed bool `json:"wal_segment_failed,omitempty"`
	// DataFreeInodes and WALFreeInodes are the numbers of files that can still be created.
	DataFreeInodes *uint64 `json:"data_free_inodes,omitempty"`
	WALFreeInodes  *uint64 `json:"wal_free_inodes,omitempty"`
	// DataFileSystem and WALFileSystem identify the file systems, and are empty if that is impossible. Two IDs that are
	// not empty are equal only for the same file system on the same running kernel, also from different containers.
	// Different IDs prove nothing: the subvolumes of btrfs share their space, and so do the clients of a file server.
	DataFileSystem string `json:"data_file_system,omitempty"`
	WALFileSystem  string `json:"wal_file_system,omitempty"`
}
