package udp

import (
	"bytes"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	// memoryLatency is the one-way delay between two memory sockets.
	memoryLatency = 50 * time.Microsecond
	// memoryQueue is the number of unread datagrams at which a memory socket drops further ones.
	memoryQueue = 4096
)

// A memoryHost replaces the kernel's loopback interface for tests that run in virtual time.
type memoryHost struct {
	mu      sync.Mutex
	sockets map[netip.AddrPort]*memorySocket // the latest socket at each address
}

// newMemoryNet returns a network for use within a synctest bubble.
func newMemoryNet() *testNet {
	host := &memoryHost{sockets: make(map[netip.AddrPort]*memorySocket)}
	n := newTestNet(1)
	n.open = host.open
	return n
}

// open is the counterpart of openSocket.
func (h *memoryHost) open(cfg *Config) (socket, error) {
	addr, err := netip.ParseAddrPort(cfg.Listen)
	if err != nil {
		return nil, err
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	if addr.Port() == 0 {
		addr = netip.AddrPortFrom(addr.Addr(), uint16(len(h.sockets)+1))
	}
	s := &memorySocket{
		host:   h,
		addr:   addr,
		info:   socketInfo{gso: !cfg.disableOffload, receiveBuffer: cfg.socketBuffer, nonBlocking: true},
		queue:  make(chan *memoryDatagram, memoryQueue),
		closed: make(chan struct{}),
	}
	h.sockets[addr] = s
	return s, nil
}

// A memorySocket implements socket, sender and receiver. It does not support busy-polling.
type memorySocket struct {
	host   *memoryHost
	addr   netip.AddrPort
	info   socketInfo
	queue  chan *memoryDatagram
	closed chan struct{}
}

type memoryDatagram struct {
	from    netip.AddrPort
	payload []byte
	arrival time.Time
}

func (s *memorySocket) newSender() sender                  { return s }
func (s *memorySocket) newReceiver() receiver              { return s }
func (s *memorySocket) features() socketInfo               { return s.info }
func (s *memorySocket) maxDatagramSize(netip.AddrPort) int { return maxDatagram }
func (s *memorySocket) queuedBytes() int                   { return 0 }
func (s *memorySocket) localAddr() netip.AddrPort          { return s.addr }

func (s *memorySocket) close() error {
	close(s.closed)
	return nil
}

func (s *memorySocket) send(b []byte, seg int, to netip.AddrPort, _ bool) (int, error) {
	s.host.mu.Lock()
	dest := s.host.sockets[to]
	s.host.mu.Unlock()
	if dest == nil {
		return len(b), nil
	}

	arrival := time.Now().Add(memoryLatency)
	for payload := range slices.Chunk(bytes.Clone(b), seg) {
		select {
		case dest.queue <- &memoryDatagram{from: s.addr, payload: payload, arrival: arrival}:
		default:
		}
	}
	return len(b), nil
}

func (s *memorySocket) recv(b []byte, _ bool) (n, seg int, from netip.AddrPort, err error) {
	select {
	case d := <-s.queue:
		time.Sleep(time.Until(d.arrival))
		n = copy(b, d.payload)
		return n, n, d.from, nil
	case <-s.closed:
		return 0, 0, netip.AddrPort{}, net.ErrClosed
	}
}
