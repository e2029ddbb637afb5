package shm

import (
	"fmt"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// event is the eventfd through which peers wake a sleeping member. The member waits for it in the
// Go network poller.
//
// A futex would need no descriptor, but measured about 50% slower. A goroutine that waits in
// futex(2) occupies a thread, and on every wakeup both the kernel and the Go scheduler must find a
// CPU for that thread. A run of 800,000 deliveries took 44,000 thread switches with a futex and
// 10,000 with an eventfd.
type event int

// newEvent creates an eventfd. The returned file owns the descriptor.
func newEvent() (event, *os.File, error) {
	fd, err := unix.Eventfd(0, unix.EFD_NONBLOCK|unix.EFD_CLOEXEC)
	if err != nil {
		return -1, nil, fmt.Errorf("eventfd: %w", err)
	}
	return event(fd), os.NewFile(uintptr(fd), "dv-bell"), nil
}

// openEvent takes ownership of an eventfd that a peer sent. It ensures that writing to the
// descriptor cannot block, even if the peer sent something else.
func openEvent(fd int) (event, error) {
	// An eventfd has no file type, unlike a file, pipe or socket.
	var st unix.Stat_t
	err := unix.Fstat(fd, &st)
	if err == nil && st.Mode&unix.S_IFMT != 0 {
		err = fmt.Errorf("unexpected file mode %#o", st.Mode)
	}
	if err == nil {
		err = unix.SetNonblock(fd, true)
	}
	if err != nil {
		unix.Close(fd)
		return -1, fmt.Errorf("%w: not an eventfd: %w", errBadMemory, err)
	}
	return event(fd), nil
}

// one is the value that set writes to the eventfd.
var one = uint64(1)

// set wakes the owner. The write fails only if the counter is about to overflow, in which case the
// event is already signaled.
func (e event) set() {
	_, _, _ = unix.RawSyscall(unix.SYS_WRITE, uintptr(e), uintptr(unsafe.Pointer(&one)), unsafe.Sizeof(one))
}

func (e event) close() { unix.Close(int(e)) }
