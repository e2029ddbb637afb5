package fabrictest

import (
	"net"
	"sync"
	"time"

	"github.com/raftdv/dv/fabric"
)

// Proxies stand between the members of a cluster that reach each other over byte
// streams: one for each member that dials and each that is dialled. They can be cut
// in one direction, and cut off a host that is gone, without a sign to anybody: so a
// Factory offers Cut, Mend and Kill. Its methods may be called concurrently.
type Proxies struct {
	// target is where a member listens now.
	target func(fabric.MemberID) net.Addr

	mu      sync.Mutex
	proxies map[[2]fabric.MemberID]*proxy // by who dials whom
	cut     map[[2]fabric.MemberID]bool
	delay   map[[2]fabric.MemberID]time.Duration
	changed chan struct{} // closed when a cut begins or ends
}

// proxy stands between a dialler and a member.
type proxy struct {
	all      *Proxies
	from, to fabric.MemberID
	listener net.Listener
	wg       sync.WaitGroup
	mu       sync.Mutex // guards the fields below
	conns    map[*proxiedConn]bool
	closed   bool
}

// proxiedConn is a connection through a relay.
type proxiedConn struct {
	near, far net.Conn
	gone      chan struct{} // closed when one end's host is gone
	once      sync.Once
}

func (l *proxiedConn) end() { l.once.Do(func() { close(l.gone) }) }

// NewProxies returns none yet. target says where a member listens, whenever
// somebody dials it.
func NewProxies(target func(fabric.MemberID) net.Addr) *Proxies {
	return &Proxies{target: target, proxies: map[[2]fabric.MemberID]*proxy{}, cut: map[[2]fabric.MemberID]bool{}, delay: map[[2]fabric.MemberID]time.Duration{}, changed: make(chan struct{})}
}

// Add has a relay listen at l, where from is to dial to. Close closes l.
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

// Addr is where from dials to, nil if there is no relay between them.
func (s *Proxies) Addr(from, to fabric.MemberID) net.Addr {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r := s.proxies[[2]fabric.MemberID{from, to}]; r != nil {
		return r.listener.Addr()
	}
	return nil
}

// Cut stops what from sends to to, on connections of either; Mend ends it.
func (s *Proxies) Cut(from, to fabric.MemberID) { s.set(from, to, true) }

// Restore ends a cut.
func (s *Proxies) Restore(from, to fabric.MemberID) { s.set(from, to, false) }

// Delay has what from sends to to take its time.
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

// Blackhole lets the connections that a member has now lead nowhere, as when its
// host is gone.
func (s *Proxies) Blackhole(id fabric.MemberID) {
	for _, r := range s.list() {
		if r.from == id || r.to == id {
			r.blackhole()
		}
	}
}

// Close ends all connections and relays.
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

// await waits until what from sends gets through to to.
func (s *Proxies) await(from, to fabric.MemberID, gone <-chan struct{}) {
	for {
		s.mu.Lock()
		cut, change, delay := s.cut[[2]fabric.MemberID{from, to}], s.changed, s.delay[[2]fabric.MemberID{from, to}]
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
	far, err := net.Dial(target.Network(), target.String())
	if err != nil {
		return
	}
	defer far.Close()
	l := &proxiedConn{near: near, far: far, gone: make(chan struct{})}
	r.mu.Lock()
	closed := r.closed
	r.conns[l] = true
	r.mu.Unlock()
	if closed { // while it was dialled: nobody would end it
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

// pump copies what from sends to to.
func (r *proxy) pump(l *proxiedConn, dst, src net.Conn, from, to fabric.MemberID) {
	buf := make([]byte, 32<<10)
	for {
		n, err := src.Read(buf)
		r.all.await(from, to, l.gone)
		select {
		case <-l.gone: // the host is gone: nothing of it gets through any more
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
			dst.(interface{ CloseWrite() error }).CloseWrite()
			return
		}
	}
}

// blackhole lets the connections of now lead nowhere.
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
