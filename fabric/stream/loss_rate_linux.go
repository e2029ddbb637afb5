package stream

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/internal/base/wrapped"
)

// newLossMeter returns a meter for conn, which counts nothing unless conn leads to a TCP socket. socket
// is Session.Socket, and may be nil.
func newLossMeter(conn, socket net.Conn) lossMeter {
	raw, ok := rawSocket(conn, socket)
	if !ok {
		return lossMeter{}
	}

	read := func() (c tcpCounters, ok bool) {
		// Control fails only if the connection is closed, and ok then stays false.
		_ = raw.Control(func(fd uintptr) {
			info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
			if err != nil {
				return
			}
			c.sent = info.Data_segs_out
			c.lost = info.Total_retrans - info.Retrans - info.Dsack_dups

			// Window probes take the place of retransmissions if nothing is in flight. A kernel limits the rate of
			// its answers to those, so the first ones may go unanswered on a working path.
			c.unanswered = info.Retransmits > 0 || info.Probes > 2
			ok = true
		})
		return c, ok
	}
	return lossMeter{read: read}
}

// rawSocket returns the socket under a connection, if it has one. socket is Session.Socket, and may be nil.
func rawSocket(conn, socket net.Conn) (raw syscall.RawConn, ok bool) {
	if socket != nil {
		conn = socket
	}
	s, ok := wrapped.Socket(conn)
	if !ok {
		return nil, false
	}

	raw, err := s.SyscallConn()
	return raw, err == nil
}
