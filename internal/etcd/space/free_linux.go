package space

import "golang.org/x/sys/unix"

// freeBytes returns the space that an unprivileged process can use in dir, or nil if that is unknown.
func freeBytes(dir string) *uint64 {
	// A file system without a fixed size, such as ramfs, reports no blocks at all.
	var fs unix.Statfs_t
	if err := unix.Statfs(dir, &fs); err != nil || fs.Blocks == 0 {
		return nil
	}
	return new(fs.Bavail * uint64(fs.Frsize))
}

// allocatedBytes returns the space that a file takes up, which is zero if it is missing or has only holes.
func allocatedBytes(path string) uint64 {
	const blockSize = 512

	var file unix.Stat_t
	if err := unix.Stat(path, &file); err != nil {
		return 0
	}
	return uint64(file.Blocks) * blockSize
}
