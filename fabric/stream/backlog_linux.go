package stream

import (
	"net"
	"unsafe"

	"golang.org/x/sys/unix"
)

// kernelQueue returns a function that counts the bytes that conn has accepted and that have not left the host. It
// returns nil unless conn leads to a socket. socket is Session.Socket, and may be nil.
func kernelQueue(conn, socket net.Conn) func() int {
	raw, ok := rawSocket(conn, socket)
	if !ok {
		return nil
	}

	return func() (queued int) {
		// After an error the queue counts as empty, and the next write reports a closed connection.
		_ = raw.Control(func(fd uintptr) {
			unsent, _ := unix.IoctlGetInt(int(fd), unix.SIOCOUTQNSD)
			queued = unsent + deviceQueue(fd)
		})
		return queued
	}
}

// deviceQueue returns the memory that a socket's packets take in the queueing discipline and the device.
func deviceQueue(fd uintptr) int {
	var info [unix.SK_MEMINFO_VARS]uint32
	size := uint32(unsafe.Sizeof(info))
	_, _, _ = unix.Syscall6(unix.SYS_GETSOCKOPT, fd, unix.SOL_SOCKET, unix.SO_MEMINFO,
		uintptr(unsafe.Pointer(&info)), uintptr(unsafe.Pointer(&size)), 0)
	return int(info[unix.SK_MEMINFO_WMEM_ALLOC])
}
