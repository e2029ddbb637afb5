package onesided

import (
	"fmt"
	"maps"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/port"
)

// maxKnown bounds the members that a port remembers after Disconnect.
const maxKnown = 1024

// Port is one member's attachment to a medium. Its methods
// may be called concurrently; Close not from a handler.
type Port struct {
	cfg     Config
	caps    fabric.Capabilities
	handler fabric.Handler
	layout  geometry
	opened  time.Time
	clock   *fabric.LocalClock
	medium  Medium

	// peers is replaced, never changed; mu orders that.
	peers atomic.Pointer[peerSet]
	mu    sync.Mutex
	conns map[Conn]bool // open

	// rowMu is taken before the mu of a peer and after that of the port.
	rowMu sync.Mutex
	row   port.OwnRow

	timers  timerLoop
	reader  atomic.Pointer[reader]
	readers atomic.Int32
	group   sync.WaitGroup // all goroutines of the port

	closed atomic.Bool
	done   chan struct{} // closed when Close begins
	gone   chan struct{} // closed when Close has ended
}

// peerSet is the members that a port knows. list and byID are those that are
// connected.
type peerSet struct {
	known, list []*peer
	byID        map[fabric.MemberID]*peer
}

func (s *peerSet) find(id fabric.MemberID) *peer {
	for _, pe := range s.known {
		if pe.id == id {
			return pe
		}
	}
	return nil
}

// New opens a port on a medium, which it closes and releases. cfg was validated. caps says how the
// fabric is called, and what the medium adds.
func New(cfg Config, m Medium, caps fabric.Capabilities, h fabric.Handler) *Port {
	cfg = cfg.WithDefaults()
	caps.MaxFrame = cfg.MaxFrame
	caps.MaxRow = fabric.MaxRowSections
	caps.OneSided = true
	caps.Lossless = true
	caps.TicketTimeout = cfg.TicketTimeout
	p := &Port{
		cfg: cfg, caps: caps, handler: h, layout: cfg.geometry(), opened: time.Now(), clock: fabric.NewLocalClock(), medium: m,
		conns: make(map[Conn]bool), done: make(chan struct{}), gone: make(chan struct{}),
	}
	p.peers.Store(&peerSet{})
	p.timers.init(p)
	p.group.Go(p.timers.run)
	p.group.Go(p.acceptLoop)
	p.startReader()
	return p
}

func (p *Port) startReader() {
	r := &reader{port: p, d: newDeliverer(p.cfg.SlotSize)}
	if runtime.GOMAXPROCS(0) > 1 {
		r.spin.limit = max(p.cfg.Spin, 0)
	}
	p.reader.Store(r)
	p.readers.Add(1)
	p.group.Go(func() {
		defer p.readers.Add(-1)
		r.run()
	})
}

// replaceReader has another goroutine serve the peers. More readers than peers
// are never wanted: each stuck one is stuck with another peer.
func (p *Port) replaceReader() {
	if int(p.readers.Load()) > len(p.peers.Load().known)+1 {
		return
	}
	p.reader.Load().retired.Store(true)
	p.startReader()
	for _, pe := range p.peers.Load().known {
		pe.wakeForCredit()
	}
}

// now is the time since the port was opened.
func (p *Port) now() time.Duration { return time.Since(p.opened) }

// Now implements fabric.Port. The clock is this process's own: logical.
func (p *Port) Now() fabric.Time { return p.clock.Now() }

// Capabilities implements fabric.Port.
func (p *Port) Capabilities() fabric.Capabilities { return p.caps }

func (p *Port) isClosed() bool { return p.closed.Load() }

// Connect has the port meet a peer, and meet it again whenever the link was
// lost. A running session is replaced; its tickets are lost. A call with what is
// wanted already changes nothing. ErrStaleSession: the session is of an older
// incarnation.
func (p *Port) Connect(id fabric.MemberID, s Session) error {
	if id == 0 || id == p.cfg.Self {
		return fmt.Errorf("%s: connect to %s: not a peer of %s", p.caps.Name, id, p.cfg.Self)
	}
	if err := s.Validate(); err != nil {
		return fmt.Errorf("%s: connect to %s: %w", p.caps.Name, id, err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.isClosed() {
		return fabric.ErrClosed
	}
	pe := p.peers.Load().find(id)
	if pe == nil {
		pe = &peer{port: p, id: id, downReason: ErrNotEstablished}
	}
	w, err := pe.connect(&s)
	if err != nil || w == nil {
		return err
	}
	p.updatePeers(func(set *peerSet) { set.byID[id] = pe }, pe)
	if p.cfg.Self < id {
		p.group.Go(func() { p.dialLoop(pe, w) })
	}
	return nil
}

// connect asks for a session; nil: it is wanted already.
func (pe *peer) connect(s *Session) (*sessionRequest, error) {
	pe.mu.Lock()
	defer pe.mu.Unlock()
	if pe.want != nil && pe.want.same(s) {
		pe.want.retryNow()
		return nil, nil
	}
	if s.PeerIncarnation < pe.newest {
		return nil, fmt.Errorf("%s: connect to %s: %w: of incarnation %d, %d was seen", pe.port.caps.Name, pe.id, ErrStaleSession, s.PeerIncarnation, pe.newest)
	}
	pe.setWanted(s, ErrReplaced)
	return pe.want, nil
}

// updatePeers replaces the set of peers by one that change has changed and that knows
// pe; mu is held.
func (p *Port) updatePeers(change func(*peerSet), pe *peer) {
	p.rowMu.Lock() // a row that is published now reaches the new set, or p.row
	defer p.rowMu.Unlock()
	old := p.peers.Load()
	set := &peerSet{known: slices.Clone(old.known), byID: maps.Clone(old.byID)}
	if set.byID == nil {
		set.byID = make(map[fabric.MemberID]*peer)
	}
	change(set)
	if !slices.Contains(set.known, pe) {
		set.known = append(set.known, pe)
	}
	if len(set.known) > maxKnown {
		forgetOne(set)
	}
	for _, x := range set.known {
		if set.byID[x.id] != nil {
			set.list = append(set.list, x)
		}
	}
	pe.mu.Lock()
	pe.row = append(pe.row[:0], p.row.Encoded...)
	pe.mu.Unlock()
	p.peers.Store(set)
}

// forgetOne makes room among the members that are known, not connected, and of
// which the handler has heard the last.
func forgetOne(set *peerSet) {
	for i, pe := range set.known {
		if set.byID[pe.id] != nil {
			continue
		}
		pe.mu.Lock()
		idle := !pe.busy && pe.announced == nil && len(pe.unreported) == 0 && !pe.gateClosed
		pe.mu.Unlock()
		if idle {
			set.known = slices.Delete(set.known, i, i+1)
			return
		}
	}
}

// Disconnect ends the session with a peer, which is unknown to Send until it is
// connected again.
func (p *Port) Disconnect(id fabric.MemberID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	pe := p.peers.Load().byID[id]
	if pe == nil || p.isClosed() {
		return
	}
	p.updatePeers(func(set *peerSet) { delete(set.byID, id) }, pe)
	pe.mu.Lock()
	defer pe.mu.Unlock()
	pe.setWanted(nil, ErrDisconnected)
	pe.newest = 0 // whoever disconnects it knows who may come next
}

// SetGate says whether traffic with a peer is allowed; initially it is. Shutting
// it ends the session: the link is down, tickets in flight are lost, and the
// peer is not met until the gate is open. The peer need not be connected yet.
func (p *Port) SetGate(id fabric.MemberID, open bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.isClosed() || id == 0 || id == p.cfg.Self {
		return
	}
	pe := p.peers.Load().find(id)
	if pe == nil {
		if open {
			return
		}
		pe = &peer{port: p, id: id, downReason: ErrNotEstablished}
		p.updatePeers(func(*peerSet) {}, pe)
	}
	pe.mu.Lock()
	defer pe.mu.Unlock()
	if pe.gateClosed == !open {
		return
	}
	pe.gateClosed = !open
	if pe.gateClosed {
		pe.end(pe.sess, ErrGateClosed, false)
		pe.downReason = ErrGateClosed
	} else {
		pe.downReason = ErrNotEstablished
		if pe.want != nil {
			pe.want.retryNow()
		}
	}
}

// retryNow has another try at meeting the peer at once.
func (w *sessionRequest) retryNow() {
	select {
	case w.retry <- struct{}{}:
	default:
	}
}

// Close implements fabric.Port. Its connections end, which tells the peers.
func (p *Port) Close() error {
	if !p.stop() {
		<-p.gone
		return nil
	}
	var lost []fabric.Resolution
	for _, pe := range p.peers.Load().known {
		lost = append(lost, pe.unreported...)
	}
	if len(lost) > 0 {
		p.handler.Resolve(lost)
	}
	p.medium.Release()
	close(p.gone)
	return nil
}

// stop ends all goroutines and gives up all memory. What is lost by it is owed.
// It reports whether this call did it.
func (p *Port) stop() bool {
	p.mu.Lock()
	if p.closed.Swap(true) {
		p.mu.Unlock()
		return false
	}
	for _, pe := range p.peers.Load().known {
		pe.close()
	}
	for c := range p.conns {
		c.Close()
	}
	p.mu.Unlock()
	close(p.done)
	p.medium.Close()
	p.medium.Wake()
	p.group.Wait()
	for _, pe := range p.peers.Load().known {
		if pe.announced != nil {
			pe.announced.release()
		}
	}
	return true
}

func (pe *peer) close() {
	pe.mu.Lock()
	defer pe.mu.Unlock()
	pe.closed = true
	pe.setWanted(nil, fabric.ErrClosed)
}

// track notes a connection, so that Close ends it.
func (p *Port) track(c Conn) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.isClosed() {
		c.Close()
		return fabric.ErrClosed
	}
	p.conns[c] = true
	return nil
}

func (p *Port) untrack(c Conn) {
	p.mu.Lock()
	delete(p.conns, c)
	p.mu.Unlock()
	c.Close()
	c.Cleanup()
}

var (
	_ fabric.Port          = (*Port)(nil)
	_ fabric.StatsReporter = (*Port)(nil)
)
