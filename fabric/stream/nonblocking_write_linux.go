package stream

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// unsentBytes limits the unsent data in the kernel's send queue, where a more urgent lane cannot
// overtake it.
const unsentBytes = 128 << 10

// A rawWriter makes non-blocking writes to a socket.
type rawWriter struct {
	rc   syscall.RawConn
	b    []byte
	n    int
	err  error
	call func(fd uintptr) // preallocated so that write does not allocate
}

func newRawWriter(c net.Conn) *rawWriter {
	sc, ok := c.(syscall.Conn)
	if !ok {
		return nil
	}
	rc, err := sc.SyscallConn()
	if err != nil {
		return nil
	}

	w := &rawWriter{rc: rc}
	w.call = func(fd uintptr) {
		// MSG_DONTWAIT prevents blocking even if the descriptor is in blocking mode.
		w.n, w.err = unix.SendmsgN(int(fd), w.b, nil, nil, unix.MSG_DONTWAIT|unix.MSG_NOSIGNAL)
	}
	return w
}

// write returns the number of bytes that the kernel accepted, which is 0 without an error if the
// socket buffer is full. It uses RawConn.Control so that write deadlines left by a wrapping
// connection do not apply. The caller must prevent concurrent writes.
func (w *rawWriter) write(b []byte) (int, error) {
	w.b = b
	w.n = 0
	w.err = nil
	err := w.rc.Control(w.call)
	w.b = nil

	switch {
	case err != nil:
		return 0, err
	case w.err == unix.EAGAIN || w.err == unix.EINTR || w.err == unix.ENOBUFS:
		return 0, nil
	}
	return max(w.n, 0), w.err
}

// limitSendQueue sets TCP_NOTSENT_LOWAT to unsentBytes. It ignores errors, because the lane windows
// also bound the queue.
func limitSendQueue(c net.Conn) {
	t, ok := c.(*net.TCPConn)
	if !ok {
		return
	}
	if rc, err := t.SyscallConn(); err == nil {
		_ = rc.Control(func(fd uintptr) {
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, unsentBytes)
		})
	}
}
