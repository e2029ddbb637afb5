package fault

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// A SyncGate delays the syncs of the processes that were started after Intercept. The zero value delays
// nothing. A SyncGate is safe for concurrent use.
type SyncGate struct {
	mu      sync.Mutex
	stalled bool
	held    []func()      // each lets a sync go on
	delay   time.Duration // of every sync of the WAL
	delayed int           // syncs since delay was set
}

// SlowDown makes every sync of the write-ahead log take delay, until Resume is called. Other syncs stay fast: with the
// frequent snapshots of a test, slow ones would take stock etcd down too, which would leave nothing to compare with.
func (g *SyncGate) SlowDown(delay time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.delay, g.delayed = delay, 0
}

// Stall makes every sync block until Resume is called.
func (g *SyncGate) Stall() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.stalled = true
}

// Delayed returns nil once a sync has been held or delayed.
func (g *SyncGate) Delayed() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.held)+g.delayed == 0 {
		return errors.New("the member has not tried to sync: is anything written?")
	}
	return nil
}

// Resume releases the blocked syncs and ends all delays.
func (g *SyncGate) Resume() {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, release := range g.held {
		release()
	}
	g.stalled, g.held, g.delay, g.delayed = false, nil, 0, 0
}

// Intercept is called on the thread that starts the member. Its syncs come here from now on. It cannot reserve space either, as on
// some file systems: else it would write into what it has reserved for hours before it met a full disk.
func (g *SyncGate) Intercept() error {
	const is, ret = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, unix.BPF_RET | unix.BPF_K
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // the number of the call
		{Code: is, K: unix.SYS_FSYNC, Jt: 3},
		{Code: is, K: unix.SYS_FDATASYNC, Jt: 2},
		{Code: is, K: unix.SYS_FALLOCATE, Jt: 2},
		{Code: ret, K: unix.SECCOMP_RET_ALLOW},
		{Code: ret, K: unix.SECCOMP_RET_USER_NOTIF},
		{Code: ret, K: unix.SECCOMP_RET_ERRNO | uint32(unix.EOPNOTSUPP)},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	fd, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_NEW_LISTENER, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return fmt.Errorf("delaying syncs needs seccomp's notifications, which this kernel or container refuses: %w", errno)
	}
	go g.serve(os.NewFile(fd, "seccomp"))
	return nil
}

// The kernel's struct seccomp_notif and struct seccomp_notif_resp.
type (
	notification struct {
		id   uint64
		pid  uint32
		_    [20]byte
		args [6]uint64
	}
	reply struct {
		id    uint64
		_     [12]byte
		flags uint32
	}
)

// syncsWAL reports whether the intercepted call is on a file of etcd's write-ahead log.
func (n *notification) syncsWAL() bool {
	path, _ := os.Readlink(fmt.Sprintf("/proc/%d/fd/%d", n.pid, n.args[0])) // fails only if the process has exited
	return filepath.Ext(path) == ".wal"
}

// serve answers for one process until it has ended.
func (g *SyncGate) serve(listener *os.File) {
	defer listener.Close()
	conn, _ := listener.SyscallConn() // It fails only for a nil file.
	// A delayed reply may come after the listener was closed, when its descriptor belongs to another file.
	ioctl := func(request uintptr, arg unsafe.Pointer) (ok bool) {
		_ = conn.Control(func(fd uintptr) {
			_, _, errno := unix.Syscall(unix.SYS_IOCTL, fd, request, uintptr(arg))
			ok = errno == 0
		})
		return ok
	}
	for {
		polled := []unix.PollFd{{Fd: int32(listener.Fd()), Events: unix.POLLIN}}
		if _, err := unix.Poll(polled, -1); errors.Is(err, unix.EINTR) {
			continue
		} else if err != nil || polled[0].Revents&unix.POLLHUP != 0 {
			return
		}
		var n notification
		if !ioctl(unix.SECCOMP_IOCTL_NOTIF_RECV, unsafe.Pointer(&n)) {
			continue // a signal has ended the call, which is made again
		}
		// A reply that fails is to such a call too.
		release := func() {
			ioctl(unix.SECCOMP_IOCTL_NOTIF_SEND, unsafe.Pointer(&reply{id: n.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}))
		}
		g.mu.Lock()
		switch {
		case g.stalled:
			g.held = append(g.held, release)
		case g.delay > 0 && n.syncsWAL():
			g.delayed++
			time.AfterFunc(g.delay, release)
		default:
			release()
		}
		g.mu.Unlock()
	}
}
