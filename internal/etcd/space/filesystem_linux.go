package space

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"os"
	"strings"
	"sync"
	"uuid"

	"golang.org/x/sys/unix"
)

func statFileSystem(path string) FileSystem {
	var file unix.Stat_t
	var fs unix.Statfs_t
	if unix.Stat(path, &file) != nil || unix.Statfs(path, &fs) != nil {
		return FileSystem{}
	}
	return describe(&fs, identify(bootID(), file.Dev))
}

func describe(fs *unix.Statfs_t, id string) FileSystem {
	f := FileSystem{ID: id}

	// A file system without a fixed size, such as ramfs, reports no blocks at all.
	if fs.Blocks > 0 {
		f.Free = new(fs.Bavail * uint64(fs.Frsize))
	}

	// btrfs reports no inodes, and one in user space may count its files without knowing a limit.
	if fs.Files > 0 && fs.Type != unix.FUSE_SUPER_MAGIC {
		f.FreeInodes = new(fs.Ffree)
	}
	return f
}

// bootID returns the random ID that the kernel has chosen for this boot, or nil. Containers share it. The machine's ID
// and a file system's UUID would not do, because all copies of a disk image have the same.
var bootID = sync.OnceValue(func() []byte {
	text, _ := os.ReadFile("/proc/sys/kernel/random/boot_id") // A missing file fails to parse below.
	return text
})

// identify returns the ID of the file system on a device, or "" if the boot's ID is not a random one.
func identify(bootID []byte, device uint64) string {
	boot, err := uuid.Parse(strings.TrimSpace(string(bootID)))
	if err != nil || boot == uuid.Nil() {
		return ""
	}

	// The hash keeps the boot's ID private.
	sum := sha256.Sum256(fmt.Appendf(nil, "%s %d", boot, device))
	return hex.EncodeToString(sum[:16])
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
