package fabrictest

import (
	"net"
	"sync"
	"time"

	"github.com/raftdv/dv/fabric"
)

// Proxies forwards the connections between members that communicate over byte streams, with one
// proxy per dialer and target. It can silently block one direction or simulate a dead host, which
// lets a [Factory] implement Cut, Restore and Kill. It is safe for concurrent use.
type Proxies struct {
	// Dial connects a proxy to its target. NewProxies sets it to [net.Dial]. It must not be changed
	// after the first call of Add.
	Dial func(network, address string) (net.Conn, error)

	// target returns the address at which a member currently listens.
	target func(fabric.MemberID) net.Addr

	mu      sync.Mutex
	proxies map[[2]fabric.MemberID]*proxy // keyed by dialer and target
	cut     map[[2]fabric.MemberID]bool
	delay   map[[2]fabric.MemberID]time.Duration
	changed chan struct{} // closed and replaced whenever cut changes
}

// proxy forwards the connections that one member opens to another.
type proxy struct {
	all      *Proxies
	from     fabric.MemberID
	to       fabric.MemberID
	listener net.Listener
	wg       sync.WaitGroup
	mu       sync.Mutex // guards the fields below
	conns    map[*proxiedConn]bool
	closed   bool
}

// proxiedConn is a connection through a proxy.
type proxiedConn struct {
	near net.Conn
	far  net.Conn
	gone chan struct{} // closed when the connection is blackholed
	once sync.Once
}

func (l *proxiedConn) end() { l.once.Do(func() { close(l.gone) }) }

// NewProxies returns an empty set of proxies. For every new connection, target is called to look up
// the address of the member being dialed.
func NewProxies(target func(fabric.MemberID) net.Addr) *Proxies {
	return &Proxies{
		Dial:    net.Dial,
		target:  target,
		proxies: map[[2]fabric.MemberID]*proxy{},
		cut:     map[[2]fabric.MemberID]bool{},
		delay:   map[[2]fabric.MemberID]time.Duration{},
		changed: make(chan struct{}),
	}
}

// Add starts a proxy that accepts connections from member from on l and forwards them to member to.
// Close closes l.
func (s *Proxies) Add(from, to fabric.MemberID, l net.Listener) {
	r := &proxy{all: s, from: from, to: to, conns: map[*proxiedConn]bool{}, listener: l}
	s.mu.Lock()
	s.proxies[[2]fabric.MemberID{from, to}] = r
	s.mu.Unlock()

	r.wg.Go(func() {
		for {
			near, err := l.Accept()
			if err != nil {
				return
			}
			r.wg.Go(func() { r.connect(near) })
		}
	})
}

// Addr returns the address that member from must dial to reach member to, or nil if there is no
// such proxy.
func (s *Proxies) Addr(from, to fabric.MemberID) net.Addr {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r := s.proxies[[2]fabric.MemberID{from, to}]; r != nil {
		return r.listener.Addr()
	}
	return nil
}

// Cut blocks the data that member from sends to member to until Restore is called, regardless of
// which member opened the connection.
func (s *Proxies) Cut(from, to fabric.MemberID) { s.set(from, to, true) }

// Restore reverses a Cut.
func (s *Proxies) Restore(from, to fabric.MemberID) { s.set(from, to, false) }

// Delay delays each chunk of data that member from sends to member to by d.
func (s *Proxies) Delay(from, to fabric.MemberID, d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.delay[[2]fabric.MemberID{from, to}] = d
}

func (s *Proxies) set(from, to fabric.MemberID, cut bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.cut[[2]fabric.MemberID{from, to}] = cut
	close(s.changed)
	s.changed = make(chan struct{})
}

// Blackhole silently discards all further data on a member's existing connections, as if its host
// had died.
func (s *Proxies) Blackhole(id fabric.MemberID) {
	for _, r := range s.list() {
		if r.from == id || r.to == id {
			r.blackhole()
		}
	}
}

// Close closes all listeners and connections.
func (s *Proxies) Close() {
	for _, r := range s.list() {
		r.close()
	}
}

func (s *Proxies) list() (list []*proxy) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.proxies {
		list = append(list, r)
	}
	return list
}

// await blocks while the direction is cut, and then sleeps for its configured delay. It returns
// early if gone is closed.
func (s *Proxies) await(from, to fabric.MemberID, gone <-chan struct{}) {
	for {
		s.mu.Lock()
		cut := s.cut[[2]fabric.MemberID{from, to}]
		change := s.changed
		delay := s.delay[[2]fabric.MemberID{from, to}]
		s.mu.Unlock()

		if !cut {
			time.Sleep(delay)
			return
		}
		select {
		case <-change:
		case <-gone:
			return
		}
	}
}

func (r *proxy) connect(near net.Conn) {
	defer near.Close()

	target := r.all.target(r.to)
	far, err := r.all.Dial(target.Network(), target.String())
	if err != nil {
		return
	}
	defer far.Close()

	l := &proxiedConn{near: near, far: far, gone: make(chan struct{})}
	r.mu.Lock()
	closed := r.closed
	r.conns[l] = true
	r.mu.Unlock()
	if closed { // close ran while dialing and has not seen this connection
		return
	}

	var wg sync.WaitGroup
	wg.Go(func() { r.pump(l, far, near, r.from, r.to) })
	wg.Go(func() { r.pump(l, near, far, r.to, r.from) })
	wg.Wait()

	r.mu.Lock()
	delete(r.conns, l)
	r.mu.Unlock()
}

// pump copies data from src to dst, subject to the faults configured for that direction.
func (r *proxy) pump(l *proxiedConn, dst, src net.Conn, from, to fabric.MemberID) {
	buf := make([]byte, 32<<10)
	for {
		n, err := src.Read(buf)

		// Wait even after an error, because a cut also hides the end of the connection.
		r.all.await(from, to, l.gone)
		select {
		case <-l.gone: // blackholed, so discard the data
			if err != nil {
				return
			}
			continue
		default:
		}

		if n > 0 {
			if _, werr := dst.Write(buf[:n]); werr != nil {
				err = werr
				src.Close()
			}
		}
		if err != nil {
			closeWrite(dst)
			return
		}
	}
}

// closeWrite closes the sending direction of c, or both directions if c cannot close only one.
func closeWrite(c net.Conn) {
	if half, ok := c.(interface{ CloseWrite() error }); ok {
		half.CloseWrite()
	} else {
		c.Close()
	}
}

// blackhole discards all further data on the existing connections.
func (r *proxy) blackhole() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for l := range r.conns {
		l.end()
	}
}

func (r *proxy) close() {
	r.listener.Close()

	r.mu.Lock()
	r.closed = true
	for l := range r.conns {
		l.end()
		l.near.Close()
		l.far.Close()
	}
	r.mu.Unlock()

	r.wg.Wait()
}
