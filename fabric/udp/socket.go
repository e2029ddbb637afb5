package udp

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"
)

// A socket is the UDP socket of a port. Tests wrap it to drop, reorder and corrupt datagrams.
type socket interface {
	// newSender and newReceiver each return an object for use by a single goroutine.
	newSender() sender
	newReceiver() receiver
	// features reports what the socket supports.
	features() socketInfo
	// maxDatagramSize returns the largest UDP payload that fits the MTU of the route to an address.
	maxDatagramSize(to netip.AddrPort) int
	// queuedBytes returns the memory that the socket's datagrams take in the kernel until they have left the
	// host. It never blocks, and returns 0 if the system does not tell.
	queuedBytes() int
	localAddr() netip.AddrPort
	close() error
}

type socketInfo struct {
	gso           bool // one call can send several datagrams (UDP_SEGMENT)
	receiveBuffer int  // SO_RCVBUF in bytes, including kernel overhead
	nonBlocking   bool // send never blocks if wait is false
}

// A sender transmits datagrams to one peer.
type sender interface {
	// send transmits b as datagrams of seg bytes each (the last may be shorter) and returns the
	// number of bytes sent. If the socket buffer is full, send returns errAgain: immediately if
	// wait is false, and otherwise after at most sendTimeout. It returns errTooBig if seg exceeds
	// the MTU of the interface.
	send(b []byte, seg int, to netip.AddrPort, wait bool) (sent int, err error)
}

// A receiver reads datagrams from the socket.
type receiver interface {
	// recv fills b with datagrams from one source address. Each has seg bytes, except that the last
	// may be shorter. If wait is false and no datagram is available, recv returns errAgain.
	recv(b []byte, wait bool) (n, seg int, from netip.AddrPort, err error)
}

var (
	errAgain  = errors.New("socket operation would block")
	errTooBig = errors.New("datagram exceeds the interface's MTU")
)

const (
	// sendTimeout bounds the wait for space in the socket buffer. Datagrams that are still unsent
	// afterwards are treated as lost.
	sendTimeout = 5 * time.Millisecond
	// defaultMTU is assumed when the MTU of the interface is unknown.
	defaultMTU = 1500
	// maxBatch is the maximum size of a batch in bytes. maxSegments is the maximum number of
	// datagrams in a batch (UDP_MAX_SEGMENTS in Linux).
	maxBatch    = 65507
	maxSegments = 64

	ipv4Overhead = 20 + 8
	ipv6Overhead = 40 + 8
)

// bind opens a UDP socket on cfg.Listen.
func bind(cfg *Config) (*net.UDPConn, error) {
	addr, err := net.ResolveUDPAddr("udp", cfg.Listen)
	if err != nil {
		return nil, fmt.Errorf("udp: resolve listen address: %w", err)
	}
	conn, err := net.ListenUDP("udp", addr)
	if err != nil {
		return nil, fmt.Errorf("udp: %w", err)
	}
	return conn, nil
}

func payloadForMTU(mtu int, to netip.Addr) int {
	n := mtu - ipv6Overhead
	if to.Unmap().Is4() {
		n = mtu - ipv4Overhead
	}
	return min(max(n, minDatagram), maxDatagram)
}

// unmap converts an IPv4-mapped IPv6 address to IPv4, so that addresses compare equal regardless of
// the socket's address family.
func unmap(a netip.AddrPort) netip.AddrPort {
	return netip.AddrPortFrom(a.Addr().Unmap(), a.Port())
}
