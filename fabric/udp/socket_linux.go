package udp

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strconv"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/internal/base/priority"
)

// linuxSocket calls sendmsg and recvmsg directly. If the kernel supports UDP_SEGMENT and UDP_GRO,
// one call transfers up to 64 datagrams.
//
// The socket is not registered with the Go runtime's poller. The runtime also polls for
// writability, which Linux signals after each transmitted datagram, so every send would wake a
// thread needlessly. Instead, the runtime polls a separate epoll instance that watches the socket
// only for readability.
type linuxSocket struct {
	file      *os.File        // the socket, not registered with the runtime's poller
	raw       syscall.RawConn // for file; Control keeps the descriptor open during a call
	poller    *os.File        // epoll instance that is readable when the socket is readable
	pollerRaw syscall.RawConn // raw access to poller's descriptor
	local     netip.AddrPort
	inet6     bool
	info      socketInfo
}

func openSocket(cfg *Config) (socket, error) {
	conn, err := bind(cfg)
	if err != nil {
		return nil, err
	}

	s := &linuxSocket{local: unmap(conn.LocalAddr().(*net.UDPAddr).AddrPort())}
	s.file, err = detachFromPoller(conn)
	if err != nil {
		return nil, fmt.Errorf("udp: %w", err)
	}
	if err := s.setUp(cfg); err != nil {
		s.close()
		return nil, fmt.Errorf("udp: %w", err)
	}
	s.info.nonBlocking = true
	return s, nil
}

// setUp sets the options of the socket and creates its poller.
func (s *linuxSocket) setUp(cfg *Config) (err error) {
	s.raw, err = s.file.SyscallConn()
	if err != nil {
		return err
	}

	cerr := s.raw.Control(func(fd uintptr) {
		s.configure(int(fd), cfg)
		err = setPriority(fd, cfg.Priority)
		if err == nil {
			s.poller, err = newReadPoller(int(fd))
		}
	})
	if err := errors.Join(cerr, err); err != nil {
		return err
	}

	s.pollerRaw, err = s.poller.SyscallConn()
	return err
}

// detachFromPoller returns a duplicate of conn's socket that is not registered with the runtime's
// poller, and closes conn.
func detachFromPoller(conn *net.UDPConn) (*os.File, error) {
	defer conn.Close()
	raw, err := conn.SyscallConn()
	if err != nil {
		return nil, err
	}

	dup := -1
	cerr := raw.Control(func(fd uintptr) { dup, err = unix.FcntlInt(fd, unix.F_DUPFD_CLOEXEC, 0) })
	if err := errors.Join(cerr, err); err != nil {
		return nil, fmt.Errorf("duplicate the socket: %w", err)
	}

	// os.NewFile registers non-blocking descriptors with the poller, so switch to blocking mode.
	// Every send and receive passes MSG_DONTWAIT instead.
	if err := unix.SetNonblock(dup, false); err != nil {
		unix.Close(dup)
		return nil, err
	}
	return os.NewFile(uintptr(dup), "udp socket"), nil
}

// newReadPoller returns an epoll instance that becomes readable when the socket does. The returned
// file is registered with the runtime's poller.
func newReadPoller(socket int) (*os.File, error) {
	fd, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("epoll: %w", err)
	}

	err = unix.EpollCtl(fd, unix.EPOLL_CTL_ADD, socket, &unix.EpollEvent{Events: unix.EPOLLIN, Fd: int32(socket)})
	if err == nil {
		err = unix.SetNonblock(fd, true)
	}
	if err != nil {
		unix.Close(fd)
		return nil, fmt.Errorf("epoll: %w", err)
	}
	return os.NewFile(uintptr(fd), "udp poller"), nil
}

// configure sets the socket options. It ignores errors because the port works without any of the
// options.
func (s *linuxSocket) configure(fd int, cfg *Config) {
	family, _ := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_DOMAIN)
	s.inet6 = family == unix.AF_INET6

	// Set the don't-fragment bit and ignore the kernel's path MTU estimate (RFC 8899 §3).
	_ = unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_MTU_DISCOVER, unix.IP_PMTUDISC_PROBE)
	if s.inet6 {
		_ = unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_MTU_DISCOVER, unix.IPV6_PMTUDISC_PROBE)
	}

	setBuffer(fd, unix.SO_RCVBUF, unix.SO_RCVBUFFORCE, cfg.socketBuffer)
	setBuffer(fd, unix.SO_SNDBUF, unix.SO_SNDBUFFORCE, cfg.socketBuffer)
	s.info.receiveBuffer, _ = unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF)

	if cfg.disableOffload || !gsoSupported() {
		return
	}
	s.info.gso = true
	_ = unix.SetsockoptInt(fd, unix.IPPROTO_UDP, unix.UDP_GRO, 1)
}

// setPriority sets SO_PRIORITY. It must be called last, because setting IP_TOS would overwrite the
// priority.
func setPriority(fd uintptr, value int) error {
	if value == 0 {
		return nil
	}
	if err := priority.Set(fd, value); err != nil {
		return fmt.Errorf("%w %d: %w", ErrPriority, value, err)
	}
	return nil
}

// setBuffer sets the size of a socket buffer. If the system limit caps the size, it tries the force
// option, which succeeds in a privileged process.
func setBuffer(fd, option, force, size int) {
	_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, option, size)

	// The kernel reports twice the size that it has granted.
	if got, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, option); err == nil && got < 2*size {
		_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, force, size)
	}
}

// gsoSupported reports whether the kernel supports UDP_SEGMENT.
func gsoSupported() bool {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer unix.Close(fd)

	_, err = unix.GetsockoptInt(fd, unix.IPPROTO_UDP, unix.UDP_SEGMENT)
	return err == nil
}

func (s *linuxSocket) features() socketInfo { return s.info }

func (s *linuxSocket) localAddr() netip.AddrPort { return s.local }

func (s *linuxSocket) queuedBytes() (n int) {
	_ = s.raw.Control(func(fd uintptr) { n, _ = unix.IoctlGetInt(int(fd), unix.SIOCOUTQ) })
	return n
}

func (s *linuxSocket) close() error {
	if s.poller == nil {
		return s.file.Close()
	}
	return errors.Join(s.poller.Close(), s.file.Close())
}

func (s *linuxSocket) maxDatagramSize(to netip.AddrPort) int {
	return payloadForMTU(routeMTU(to), to.Addr())
}

// routeMTU reads the MTU of the route to an address from a temporary connected socket, which sends
// nothing. It returns defaultMTU if that fails.
func routeMTU(to netip.AddrPort) int {
	conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(to))
	if err != nil {
		return defaultMTU
	}
	defer conn.Close()
	raw, err := conn.SyscallConn()
	if err != nil {
		return defaultMTU
	}

	level := unix.IPPROTO_IPV6
	option := unix.IPV6_MTU
	if to.Addr().Unmap().Is4() {
		level = unix.IPPROTO_IP
		option = unix.IP_MTU
	}

	mtu := defaultMTU
	_ = raw.Control(func(fd uintptr) {
		if n, err := unix.GetsockoptInt(int(fd), level, option); err == nil {
			mtu = n
		}
	})
	return mtu
}

// sockaddr is a socket address in the kernel's representation.
type sockaddr struct {
	raw unix.RawSockaddrAny
	len uint32
}

func (a *sockaddr) set(to netip.AddrPort, inet6 bool) {
	addr := to.Addr().Unmap()
	if !inet6 {
		sa := (*unix.RawSockaddrInet4)(unsafe.Pointer(&a.raw))
		*sa = unix.RawSockaddrInet4{Family: unix.AF_INET, Addr: addr.As4()}
		putPort(&sa.Port, to.Port())
		a.len = unix.SizeofSockaddrInet4
		return
	}

	sa := (*unix.RawSockaddrInet6)(unsafe.Pointer(&a.raw))
	*sa = unix.RawSockaddrInet6{Family: unix.AF_INET6, Addr: addr.As16(), Scope_id: scope(addr.Zone())}
	putPort(&sa.Port, to.Port())
	a.len = unix.SizeofSockaddrInet6
}

func (a *sockaddr) get() netip.AddrPort {
	switch a.raw.Addr.Family {
	case unix.AF_INET:
		sa := (*unix.RawSockaddrInet4)(unsafe.Pointer(&a.raw))
		return netip.AddrPortFrom(netip.AddrFrom4(sa.Addr), getPort(&sa.Port))
	case unix.AF_INET6:
		sa := (*unix.RawSockaddrInet6)(unsafe.Pointer(&a.raw))
		addr := netip.AddrFrom16(sa.Addr).Unmap()
		if sa.Scope_id != 0 {
			addr = addr.WithZone(strconv.Itoa(int(sa.Scope_id)))
		}
		return netip.AddrPortFrom(addr, getPort(&sa.Port))
	}
	return netip.AddrPort{}
}

func putPort(p *uint16, port uint16) {
	binary.BigEndian.PutUint16((*[2]byte)(unsafe.Pointer(p))[:], port)
}

func getPort(p *uint16) uint16 {
	return binary.BigEndian.Uint16((*[2]byte)(unsafe.Pointer(p))[:])
}

// scope returns the interface index of an IPv6 zone, or 0 if it is unknown.
func scope(zone string) uint32 {
	if zone == "" {
		return 0
	}
	if n, err := strconv.Atoi(zone); err == nil {
		return uint32(n)
	}
	if ifi, err := net.InterfaceByName(zone); err == nil {
		return uint32(ifi.Index)
	}
	return 0
}

// message holds the arguments and results of sendmsg and recvmsg, so that those calls do not
// allocate.
type message struct {
	hdr  unix.Msghdr
	iov  unix.Iovec
	addr sockaddr
	oob  [64]byte
	n    int
	err  syscall.Errno
	call func(fd uintptr) // preallocated argument for RawConn.Control
}

func (m *message) setBuffer(b []byte) {
	m.iov.Base = &b[0]
	m.iov.SetLen(len(b))
	m.hdr.Iov = &m.iov
	m.hdr.SetIovlen(1)
	m.hdr.Name = (*byte)(unsafe.Pointer(&m.addr.raw))
}

// linuxSender implements sender with sendmsg. Like linuxReceiver it makes raw system calls, which is safe
// because they never block. An ordinary call would wake the runtime's monitor thread, which then polls and
// hands the processor to yet another thread.
type linuxSender struct {
	s    *linuxSocket
	m    message
	dest netip.AddrPort
	gso  bool // the route to dest has not refused UDP_SEGMENT
}

func (s *linuxSocket) newSender() sender {
	x := &linuxSender{s: s}
	x.m.call = func(fd uintptr) {
		for x.m.err = unix.EINTR; x.m.err == unix.EINTR; {
			_, _, x.m.err = unix.RawSyscall(unix.SYS_SENDMSG, fd, uintptr(unsafe.Pointer(&x.m.hdr)), unix.MSG_DONTWAIT)
		}
	}
	return x
}

func (x *linuxSender) send(b []byte, seg int, to netip.AddrPort, wait bool) (int, error) {
	if to != x.dest {
		if !x.s.inet6 && !to.Addr().Unmap().Is4() {
			return 0, unix.EAFNOSUPPORT
		}
		x.dest = to
		x.gso = x.s.info.gso
		x.m.addr.set(to, x.s.inet6)
	}

	if seg < len(b) && x.gso {
		err := x.sendOne(b, seg, wait)
		if err == nil {
			return len(b), nil
		}
		if err != unix.EIO && err != unix.EINVAL {
			return 0, err
		}
		// The route uses IPsec, or its device cannot checksum segmented datagrams.
		x.gso = false
	}

	for sent := 0; ; {
		n := min(seg, len(b)-sent)
		if err := x.sendOne(b[sent:sent+n], n, wait); err != nil {
			return sent, err
		}
		sent += n
		if sent == len(b) {
			return sent, nil
		}
	}
}

func (x *linuxSender) sendOne(b []byte, seg int, wait bool) error {
	m := &x.m
	m.setBuffer(b)
	m.hdr.Namelen = x.m.addr.len
	m.hdr.Control = nil
	m.hdr.SetControllen(0)
	if seg < len(b) {
		// Ask the kernel to cut b into datagrams of seg bytes.
		h := (*unix.Cmsghdr)(unsafe.Pointer(&m.oob[0]))
		h.Level = unix.IPPROTO_UDP
		h.Type = unix.UDP_SEGMENT
		h.SetLen(unix.CmsgLen(2))
		binary.NativeEndian.PutUint16(m.oob[unix.CmsgLen(0):], uint16(seg))
		m.hdr.Control = &m.oob[0]
		m.hdr.SetControllen(unix.CmsgSpace(2))
	}

	err := x.s.raw.Control(m.call)
	full := err == nil && m.err == unix.EAGAIN
	if full && wait && x.s.waitWritable() {
		err = x.s.raw.Control(m.call)
	}

	switch {
	case err != nil:
		return err
	case m.err == unix.EAGAIN:
		return errAgain
	case m.err == unix.EMSGSIZE:
		return errTooBig
	case m.err != 0:
		return m.err
	}
	return nil
}

// waitWritable waits up to sendTimeout for space in the socket buffer. It blocks an OS thread,
// which is acceptable because the buffer is rarely full.
func (s *linuxSocket) waitWritable() (ok bool) {
	_ = s.raw.Control(func(fd uintptr) {
		fds := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLOUT}}
		n, err := unix.Poll(fds, int(sendTimeout/time.Millisecond))
		ok = n > 0 || err == unix.EINTR
	})
	return ok
}

// linuxReceiver implements receiver with recvmsg.
type linuxReceiver struct {
	s *linuxSocket
	m message
	// once makes one non-blocking receive attempt. It is the argument for RawConn.Read.
	once func(uintptr) (done bool)
	err  error
}

func (s *linuxSocket) newReceiver() receiver {
	x := &linuxReceiver{s: s}
	x.m.call = func(fd uintptr) {
		for x.m.err = unix.EINTR; x.m.err == unix.EINTR; {
			// recvmsg overwrites both lengths.
			x.m.hdr.Namelen = uint32(unsafe.Sizeof(x.m.addr.raw))
			x.m.hdr.SetControllen(len(x.m.oob))
			var n uintptr
			n, _, x.m.err = unix.RawSyscall(unix.SYS_RECVMSG, fd, uintptr(unsafe.Pointer(&x.m.hdr)), unix.MSG_DONTWAIT)
			x.m.n = int(n)
		}
	}

	x.once = func(uintptr) bool {
		x.err = x.s.raw.Control(x.m.call)
		return x.err != nil || x.m.err != unix.EAGAIN
	}
	return x
}

func (x *linuxReceiver) recv(b []byte, wait bool) (n, seg int, from netip.AddrPort, err error) {
	m := &x.m
	m.setBuffer(b)
	m.hdr.Control = &m.oob[0]

	if wait {
		err = x.s.pollerRaw.Read(x.once)
	} else {
		x.once(0)
	}

	if err := errors.Join(err, x.err); err != nil {
		return 0, 0, from, err
	}
	if m.err != 0 {
		if m.err == unix.EAGAIN {
			return 0, 0, from, errAgain
		}
		return 0, 0, from, m.err
	}
	if m.hdr.Flags&unix.MSG_TRUNC != 0 {
		return 0, 0, from, nil // Ignore a truncated datagram, because every valid datagram fits in b.
	}
	return m.n, m.segmentSize(), m.addr.get(), nil
}

// segmentSize returns the size of the datagrams that UDP_GRO coalesced, or the message size if it
// holds a single datagram.
func (m *message) segmentSize() int {
	if int(m.hdr.Controllen) >= unix.CmsgLen(4) {
		h := (*unix.Cmsghdr)(unsafe.Pointer(&m.oob[0]))
		if h.Level == unix.IPPROTO_UDP && h.Type == unix.UDP_GRO {
			return int(binary.NativeEndian.Uint32(m.oob[unix.CmsgLen(0):]))
		}
	}
	return m.n
}
