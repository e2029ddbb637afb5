//go:build linux

package shm

import (
	"runtime"
	"syscall"
)

// asUser calls f with the effective user ID of the current thread set to uid.
func asUser(uid int, f func() error) error {
	runtime.LockOSThread() // never unlocked, so that the thread exits with the goroutine
	if _, _, errno := syscall.RawSyscall(syscall.SYS_SETRESUID, ^uintptr(0), uintptr(uid), ^uintptr(0)); errno != 0 {
		return errno
	}
	return f()
}
