package fault

import (
	"fmt"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// These types mirror the kernel's struct seccomp_notif and struct seccomp_notif_resp.
type (
	notification struct {
		id   uint64
		pid  uint32
		_    uint32
		call uint32
		_    [12]byte
		args [6]uint64
	}
	reply struct {
		id    uint64
		_     [12]byte
		flags uint32
	}
)

// path returns the name of the file of the intercepted call, or "" if the process has exited.
func (n *notification) path() string {
	path, _ := os.Readlink(fmt.Sprintf("/proc/%d/fd/%d", n.pid, n.args[0]))
	return path
}

// A listener receives the system calls that a seccomp filter intercepts.
type listener struct{ *os.File }

// installFilter installs a filter on the calling thread, whose children inherit it.
func installFilter(filter []unix.SockFilter, flags uintptr) (listener, error) {
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	fd, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER,
		unix.SECCOMP_FILTER_FLAG_NEW_LISTENER|flags, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return listener{}, fmt.Errorf("install seccomp filter: %w (the kernel and container must allow seccomp notifications)", errno)
	}
	return listener{os.NewFile(fd, "seccomp")}, nil
}

// receive returns the next call. It returns false if a signal has interrupted that call, which will be restarted.
func (l listener) receive() (*notification, bool) {
	n := new(notification)
	return n, l.ioctl(unix.SECCOMP_IOCTL_NOTIF_RECV, unsafe.Pointer(n))
}

// release lets a call continue. That fails only if the call was interrupted.
func (l listener) release(n *notification) {
	l.ioctl(unix.SECCOMP_IOCTL_NOTIF_SEND, unsafe.Pointer(&reply{id: n.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}))
}

// ioctl may be called after the listener was closed and its descriptor was reused. Control does not call its function
// on a closed file, so the request never reaches the wrong descriptor.
func (l listener) ioctl(request uintptr, arg unsafe.Pointer) (ok bool) {
	conn, _ := l.SyscallConn() // It fails only for a nil file.
	_ = conn.Control(func(fd uintptr) {
		_, _, errno := unix.Syscall(unix.SYS_IOCTL, fd, request, uintptr(arg))
		ok = errno == 0
	})
	return ok
}
