package onesided

import (
	"encoding/binary"
	"fmt"
	"net"
	"sync"
	"testing"

	"github.com/raftdv/dv/fabric"
)

// host connects ports within the test process through heap memory, so that the race detector sees
// all their accesses.
type host struct {
	mu      sync.Mutex
	media   map[string]*medium
	offered map[uint64]offer
	last    uint64
}

// offer is a segment that a member has prepared for a peer.
type offer struct {
	segment []byte
	of      *medium
}

func newHost() *host { return &host{media: map[string]*medium{}, offered: map[uint64]offer{}} }

// medium implements Medium for one member of an in-process test host.
type medium struct {
	h       *host
	address string
	dialled chan net.Conn
	closed  chan struct{}

	mu    sync.Mutex
	cond  sync.Cond
	rings uint32
}

func (h *host) open(address string) *medium {
	m := &medium{h: h, address: address, dialled: make(chan net.Conn), closed: make(chan struct{})}
	m.cond.L = &m.mu
	h.mu.Lock()
	defer h.mu.Unlock()
	h.media[address] = m
	return m
}

func (m *medium) Wakeups() uint32 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.rings
}

func (m *medium) Wake() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.rings++
	m.cond.Broadcast()
}

func (m *medium) Sleep(seen uint32) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for m.rings == seen {
		m.cond.Wait()
	}
}

func (m *medium) Accept() (Conn, error) {
	select {
	case c := <-m.dialled:
		return &conn{Conn: c, m: m}, nil
	case <-m.closed:
		return nil, net.ErrClosed
	}
}

func (m *medium) Dial(address string) (Conn, error) {
	m.h.mu.Lock()
	to := m.h.media[address]
	m.h.mu.Unlock()
	if to == nil {
		return nil, fmt.Errorf("no listener at %s", address)
	}
	here, there := net.Pipe()
	select {
	case to.dialled <- there:
		return &conn{Conn: here, m: m}, nil
	case <-to.closed:
		return nil, net.ErrClosed
	}
}

func (m *medium) Close()   { close(m.closed) }
func (m *medium) Release() {}

// conn implements Conn. Its handshake message identifies the prepared segment by its key in
// host.offered.
type conn struct {
	net.Conn
	m   *medium
	own []byte
}

func (c *conn) Prepare(size int) ([]byte, error) {
	h := c.m.h
	h.mu.Lock()
	defer h.mu.Unlock()
	h.last++
	c.own = make([]byte, size)
	h.offered[h.last] = offer{c.own, c.m}
	return binary.LittleEndian.AppendUint64(nil, h.last), nil
}

func (c *conn) SendHello(b []byte) error {
	_, err := c.Write(b)
	return err
}

func (c *conn) Send(b []byte) error { return c.SendHello(b) }

func (c *conn) Receive() ([]byte, error) {
	b := make([]byte, MaxHello+1)
	n, err := c.Read(b)
	return b[:n], err
}

func (c *conn) Join(details []byte, size int) (*Link, error) {
	if len(details) != 8 {
		return nil, fmt.Errorf("%w: handshake details have %d bytes, want 8", ErrBadHello, len(details))
	}
	h, number := c.m.h, binary.LittleEndian.Uint64(details)
	h.mu.Lock()
	defer h.mu.Unlock()
	o := h.offered[number]
	delete(h.offered, number)
	if len(o.segment) != size {
		return nil, fmt.Errorf("%w: memory has %d bytes, want %d", ErrBadHello, len(o.segment), size)
	}
	return &Link{Local: c.own, Remote: o.segment, WakePeer: o.of.Wake, Release: func() {}}, nil
}

func (c *conn) Wait() error {
	if n, err := c.Read(make([]byte, 1)); n == 0 {
		return err
	}
	return fmt.Errorf("%w: unexpected data after the handshake", ErrBadHello)
}

func (c *conn) Cleanup() {}

const (
	self   = fabric.MemberID(0x20)
	dialer = fabric.MemberID(0x10) // lower than self, so this member dials
)

var testKey = []byte("a key of some length")

// openPort opens a port on h and closes it when the test ends. The port does not busy-poll,
// because that would stop the clock of a synctest bubble.
func openPort(tb testing.TB, h *host, cfg Config, handler fabric.Handler) *Port {
	tb.Helper()
	cfg.Spin = -1
	if err := cfg.Validate(); err != nil {
		tb.Fatal(err)
	}
	p := New(cfg, h.open(cfg.Self.String()), "heap", handler)
	tb.Cleanup(func() { p.Close() })
	return p
}

// connectLocal calls Connect with the address of a member of the same host.
func (p *Port) connectLocal(id fabric.MemberID, s Session) error {
	s.Address = id.String()
	return p.Connect(id, s)
}
