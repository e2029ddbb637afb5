package space

// A FileSystem describes the file system that holds a path. The zero value means that nothing is known.
type FileSystem struct {
	// ID is comparable with the IDs in a member's status, and empty if it is unknown.
	ID string
	// Free is the number of bytes that an unprivileged process can use. It is nil if the file system has no fixed size.
	Free *uint64
	// FreeInodes is the number of files that can still be created. It is nil if the file system has no such limit.
	FreeInodes *uint64
}

// FileSystemOf describes the file system of an existing file or directory, following symbolic links. It knows nothing
// on systems other than Linux. Unlike a [Meter], it blocks while the file system hangs.
func FileSystemOf(path string) FileSystem { return statFileSystem(path) }
