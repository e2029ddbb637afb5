//go:build unix && !aix && !solaris

package logstore

import (
	"os"
	"syscall"
)

// abandon unlocks and closes the file of a call of bbolt.Open that has panicked. The file stays mapped, and
// the mapping would keep the lock.
func abandon(f *os.File) {
	_ = syscall.Flock(int(f.Fd()), syscall.LOCK_UN)
	f.Close()
}
