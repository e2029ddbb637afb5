package jepsen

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

const (
	// diskBytes is the size of a disk. It takes as much memory as is written to it.
	diskBytes = 2 << 30
	// fillSlack is what a member may write while its disk is made smaller.
	fillSlack = 8 << 20
	// ballast is the file that takes the rest of a full disk.
	ballast = "ballast"
)

// A disk is a file system in memory, the only kind that a user without root may mount. It can be full for real. It cannot
// be frozen: to stall it, the kernel is told to ask this process before each of the member's syncs (seccomp_unotify(2), Linux 5.8).
type disk struct {
	dir string

	mu      sync.Mutex
	stalled bool
	held    []func()      // each lets a sync go on
	delay   time.Duration // of every sync of the WAL
	delayed int           // syncs since delay was set
}

func newDisk(dir string) (*disk, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	d := &disk{dir: dir}
	return d, d.mount(0, diskBytes)
}

func (d *disk) mount(flags uintptr, size uint64) error {
	if err := unix.Mount("tmpfs", d.dir, "tmpfs", flags, fmt.Sprintf("size=%d,mode=700", size)); err != nil {
		return fmt.Errorf("mount a tmpfs at %s: %w", d.dir, err)
	}
	return nil
}

func (d *disk) close() error { return unix.Unmount(d.dir, unix.MNT_DETACH) }

// fill returns when the kernel has refused a write for want of space.
func (d *disk) fill() error {
	var fs unix.Statfs_t
	if err := unix.Statfs(d.dir, &fs); err != nil {
		return err
	}
	if err := d.mount(unix.MS_REMOUNT, (fs.Blocks-fs.Bfree)*uint64(fs.Bsize)+fillSlack); err != nil {
		return err
	}
	err := os.WriteFile(filepath.Join(d.dir, ballast), make([]byte, 2*fillSlack), 0o600)
	if errors.Is(err, unix.ENOSPC) {
		return nil
	}
	return errors.Join(errors.New("the disk is not full"), err)
}

func (d *disk) free() error {
	return errors.Join(os.RemoveAll(filepath.Join(d.dir, ballast)), d.mount(unix.MS_REMOUNT, diskBytes))
}

// erase removes all files.
func (d *disk) erase() error {
	entries, err := os.ReadDir(d.dir)
	for _, e := range entries {
		err = errors.Join(err, os.RemoveAll(filepath.Join(d.dir, e.Name())))
	}
	return err
}

// slowDown makes every sync of the write-ahead log take delay, until resume is called. Other syncs stay fast: with the
// frequent snapshots of a test, slow ones would take stock etcd down too, which would leave nothing to compare with.
func (d *disk) slowDown(delay time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.delay, d.delayed = delay, 0
}

func (d *disk) stall() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.stalled = true
}

// hangs returns nil once a sync has been held or delayed.
func (d *disk) hangs() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.held)+d.delayed == 0 {
		return errors.New("the member has not tried to sync: is anything written?")
	}
	return nil
}

func (d *disk) resume() {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, release := range d.held {
		release()
	}
	d.stalled, d.held, d.delay, d.delayed = false, nil, 0, 0
}

// intercept is called on the thread that starts the member. Its syncs come here from now on. It cannot reserve space either, as on
// some file systems: else it would write into what it has reserved for hours before it met a full disk.
func (d *disk) intercept() error {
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
		return fmt.Errorf("the disk nemeses need seccomp's notifications, which this kernel or container refuses: %w", errno)
	}
	go d.serve(os.NewFile(fd, "seccomp"))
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
func (d *disk) serve(listener *os.File) {
	defer listener.Close()
	ioctl := func(request uintptr, arg unsafe.Pointer) bool {
		_, _, errno := unix.Syscall(unix.SYS_IOCTL, listener.Fd(), request, uintptr(arg))
		return errno == 0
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
		d.mu.Lock()
		switch {
		case d.stalled:
			d.held = append(d.held, release)
		case d.delay > 0 && n.syncsWAL():
			d.delayed++
			time.AfterFunc(d.delay, release)
		default:
			release()
		}
		d.mu.Unlock()
	}
}
