package status

// Space describes the free space of an etcd member's file systems, in bytes, as df shows it. A pointer is nil if
// the file system has no fixed size, or has not answered.
type Space struct {
	// DataFree is the free space for the database, and WALFree that for the WAL. Without --wal-dir, both describe
	// the same file system.
	DataFree *uint64 `json:"data_free_bytes,omitempty"`
	WALFree  *uint64 `json:"wal_free_bytes,omitempty"`
	// WALReserved is the space that etcd has allocated for its next WAL segment. It is not part of WALFree. A member
	// releases it when it stops, and allocates it again when it starts.
	WALReserved uint64 `json:"wal_reserved_bytes,omitempty"`
}
