package fault

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// These are the system calls with which a Go program changes files, by their descriptors and by their paths.
var (
	descriptorCalls = []uint32{
		unix.SYS_WRITE, unix.SYS_PWRITE64, unix.SYS_COPY_FILE_RANGE, unix.SYS_FTRUNCATE, unix.SYS_FALLOCATE,
		unix.SYS_FSYNC, unix.SYS_FDATASYNC, unix.SYS_FCHOWN, unix.SYS_FCHMOD,
	}
	pathCalls = []uint32{
		unix.SYS_OPENAT, unix.SYS_MKDIRAT, unix.SYS_RENAMEAT, unix.SYS_RENAMEAT2, unix.SYS_LINKAT, unix.SYS_SYMLINKAT,
		unix.SYS_UNLINKAT, unix.SYS_FCHOWNAT, unix.SYS_FCHMODAT,
	}
)

// RunUntilFileOperation runs the Go program of cmd, and kills it just before it changes or syncs a file for the nth
// time, counting from 1. If the program ends earlier, killed is false, and err is the result of cmd.Run.
func RunUntilFileOperation(cmd *exec.Cmd, n int) (killed bool, err error) {
	var count atomic.Int64
	started := make(chan error)
	go func() {
		// The thread keeps its filter, so it must exit with this goroutine.
		runtime.LockOSThread()
		l, err := interceptFileOperations()
		if err != nil {
			started <- err
			return
		}

		starter := uint32(unix.Gettid())
		go l.serve(func(call *notification) (proceed bool) {
			if call.pid == starter || !call.changesFile() || count.Add(1) < int64(n) {
				return true
			}
			_ = unix.Kill(int(call.pid), unix.SIGKILL) // A thread's ID stands for its process.
			return false
		})
		started <- cmd.Start()
	}()
	if err := <-started; err != nil {
		return false, err
	}

	err = cmd.Wait()
	if count.Load() >= int64(n) {
		return true, nil
	}
	return false, err
}

func interceptFileOperations() (listener, error) {
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return listener{}, err
	}

	calls := slices.Concat(descriptorCalls, pathCalls)
	filter := []unix.SockFilter{{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}} // load the system call number
	for i, call := range calls {
		filter = append(filter, unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: call, Jt: uint8(len(calls) - i)})
	}
	filter = append(filter,
		unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
		unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_USER_NOTIF})

	// A call that a signal had restarted would be counted twice.
	return installFilter(filter, unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV)
}

// serve releases the calls that decide lets proceed, until no thread has the filter. It then closes the listener.
func (l listener) serve(decide func(*notification) (proceed bool)) {
	defer l.Close()
	polled := []unix.PollFd{{Fd: int32(l.Fd()), Events: unix.POLLIN}}
	for {
		_, err := unix.Poll(polled, -1)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil || polled[0].Revents&unix.POLLHUP != 0 {
			return
		}

		if polled[0].Revents&unix.POLLIN != 0 {
			if call, ok := l.receive(); ok && decide(call) {
				l.release(call)
			}
		}
	}
}

// changesFile tells a file operation from the opening of an existing file, and from a write to a pipe or the like.
func (n *notification) changesFile() bool {
	if n.call == unix.SYS_OPENAT {
		return n.args[2]&uint64(os.O_CREATE|os.O_TRUNC) != 0
	}
	if slices.Contains(pathCalls, n.call) {
		return true
	}

	path := n.path()
	return filepath.IsAbs(path) && path != os.DevNull
}
