package udp

import (
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"maps"
	"net/netip"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/aead"
	"github.com/raftdv/dv/fabric/internal/port"
)

const (
	// maxUsedSessions is the number of recent sessions that a port remembers in order to detect key
	// reuse.
	maxUsedSessions = 4096
	// maxKnownPeers is the number of peers above which a port starts to forget disconnected peers.
	maxKnownPeers = 1024
)

// Port is a [fabric.Port] that sends encrypted UDP datagrams. Its methods are safe for concurrent
// use, but Close must not be called from the handler.
type Port struct {
	cfg     Config
	caps    fabric.Capabilities
	handler fabric.Handler
	socket  socket
	info    socketInfo
	start   time.Time
	clock   *fabric.LocalClock
	spin    int64
	backlog *backlog // nil without Config.Priority

	// peers is copy-on-write. Writers must hold mu.
	peers     atomic.Pointer[peerSet]
	mu        sync.Mutex
	known     map[fabric.MemberID]*peer // includes disconnected peers
	used      map[[16]byte]bool
	usedOrder [][16]byte // keys of used, oldest first
	row       port.OwnRow
	// firstPacket is the first packet number of the next session. It exceeds the numbers of all
	// sessions that have ended, so no nonce repeats even under keys that are no longer in used.
	firstPacket uint64

	pump    pump
	reader  atomic.Pointer[reader]
	readers atomic.Int32
	group   sync.WaitGroup // tracks the pump and all goroutines that call the handler

	closed    atomic.Bool
	done      chan struct{} // closed when Close begins
	closeDone chan struct{} // closed when Close has finished
	lostMu    sync.Mutex
	lost      []fabric.Resolution // outcomes of sent frames that Close reports to the handler

	refusals [numVerdicts]atomic.Uint64
}

// A peerSet is an immutable snapshot of the connected peers.
type peerSet struct {
	list    []*peer
	byID    map[fabric.MemberID]*peer
	byIndex map[uint64]*peer
}

// New binds a socket and returns a port that reports to h. The port has no peers until
// [Port.Connect] is called. New fails if cfg is invalid or the address cannot be bound, and returns
// [ErrFIPS] in FIPS 140-only mode.
func New(cfg Config, h fabric.Handler) (*Port, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	if err := aead.Available(); err != nil {
		return nil, err
	}

	cfg = cfg.withDefaults()
	c, err := openSocket(&cfg)
	if err != nil {
		return nil, err
	}
	return newPort(&cfg, h, c), nil
}

// newPort starts a port on an open socket.
func newPort(cfg *Config, h fabric.Handler, c socket) *Port {
	p := &Port{
		cfg:       *cfg,
		handler:   h,
		socket:    c,
		info:      c.features(),
		start:     time.Now(),
		clock:     fabric.NewLocalClock(),
		known:     make(map[fabric.MemberID]*peer),
		used:      make(map[[16]byte]bool),
		done:      make(chan struct{}),
		closeDone: make(chan struct{}),
		caps: fabric.Capabilities{
			Name:          "udp",
			MaxFrame:      cfg.MaxFrame,
			TicketTimeout: cfg.TicketTimeout,
		},
	}
	if cfg.Spin > 0 && runtime.GOMAXPROCS(0) > 1 {
		p.spin = int64(cfg.Spin)
	}
	if cfg.Priority != 0 {
		p.backlog = &backlog{askedAt: make(map[fabric.MemberID]time.Duration)}
	}

	p.peers.Store(&peerSet{})
	p.pump.init(p)
	p.group.Go(p.pump.run)
	p.startReader()
	return p
}

func (p *Port) startReader() {
	r := newReader(p)
	p.reader.Store(r)
	p.readers.Add(1)
	p.group.Go(func() {
		defer p.readers.Add(-1)
		r.run()
	})
}

// replaceReader starts a new reader goroutine and makes the current reader exit once its handler
// call returns. It does nothing if there are already more readers than can be needed, which is one
// blocked reader per peer plus one that reads the socket.
func (p *Port) replaceReader() {
	if int(p.readers.Load()) > len(p.peers.Load().list)+1 {
		return
	}
	p.reader.Load().retired.Store(true)
	p.startReader()
}

// now returns the monotonic time since the port was opened, in nanoseconds.
func (p *Port) now() int64 { return int64(time.Since(p.start)) }

// Now implements [fabric.Port]. The time is logical because the host's clock is not assumed to be
// synchronized.
func (p *Port) Now() fabric.Time { return p.clock.Now() }

// HasLargeBuffer reports whether the receive buffer holds megabytes. With the usual limit of Linux it does not, and
// then a burst of large frames is slow. Other systems are assumed to grant what the port asks for.
func (p *Port) HasLargeBuffer() bool { return p.info.receiveBuffer >= defaultSocketBuffer }

// Capabilities implements [fabric.Port].
func (p *Port) Capabilities() fabric.Capabilities { return p.caps }

// LocalAddr returns the address that the port is bound to.
func (p *Port) LocalAddr() netip.AddrPort { return p.socket.localAddr() }

func (p *Port) isClosed() bool { return p.closed.Load() }

// Connect starts a session with a peer, which must call Connect with the matching session. It does
// not wait for the link to come up; [fabric.Handler.Link] reports that.
//
// If the keys are those of the peer's current session, Connect only updates the address. Otherwise
// it replaces the current session, whose unacknowledged frames are resolved as lost. The error
// wraps [ErrStaleSession] if s belongs to an older incarnation or its keys were used before.
func (p *Port) Connect(id fabric.MemberID, s Session) error {
	if id == 0 || id == p.cfg.Self {
		return fmt.Errorf("udp: connect to %s: ID must be nonzero and differ from the local ID %s", id, p.cfg.Self)
	}
	if err := s.Validate(); err != nil {
		return fmt.Errorf("udp: connect to %s: %w", id, err)
	}
	s.Addr = unmap(s.Addr)

	p.mu.Lock()
	defer p.mu.Unlock()
	if p.isClosed() {
		return fabric.ErrClosed
	}

	if pe := p.peers.Load().byID[id]; pe != nil && pe.updateAddress(&s) {
		return nil
	}

	if err := p.admit(id, &s); err != nil {
		return fmt.Errorf("udp: connect to %s: %w", id, err)
	}
	l, err := p.newLink(id, &s)
	if err != nil {
		return fmt.Errorf("udp: connect to %s: %w", id, err)
	}

	p.markUsed(&s)
	p.startSession(p.peer(id), l, &s)
	return nil
}

// updateAddress reports whether s is the peer's current session, and if so updates the session's
// address.
func (pe *peer) updateAddress(s *Session) bool {
	pe.mu.Lock()
	defer pe.mu.Unlock()
	if pe.link == nil || pe.link.cfg.fingerprint != s.fingerprint() || pe.link.phase == phaseDead {
		return false
	}

	if pe.link.path.home != s.Addr {
		pe.link.path.reset(s.Addr)
		pe.link.resetPathState(pe.port.now())
	}
	return true
}

// admit returns an error if s is stale or its index is in use. p.mu must be held.
func (p *Port) admit(id fabric.MemberID, s *Session) error {
	if p.used[s.fingerprint()] {
		return fmt.Errorf("%w: keys were used before and must be renegotiated", ErrStaleSession)
	}
	if other := p.peers.Load().byIndex[s.RecvIndex]; other != nil && other.id != id {
		return fmt.Errorf("RecvIndex %x is already used by the session with %s", s.RecvIndex, other.id)
	}

	pe := p.known[id]
	if pe == nil {
		return nil
	}
	pe.mu.Lock()
	defer pe.mu.Unlock()
	if s.PeerIncarnation < pe.newestIncarnation {
		return fmt.Errorf("%w: peer incarnation %d is older than %d",
			ErrStaleSession, s.PeerIncarnation, pe.newestIncarnation)
	}
	return nil
}

// fingerprint returns a hash that identifies the session without revealing its keys.
func (s *Session) fingerprint() [16]byte {
	h := sha256.New()
	h.Write(s.SendKey)
	h.Write(binary.LittleEndian.AppendUint64(nil, s.SendIndex))
	return [16]byte(h.Sum(nil)[:16])
}

func (p *Port) markUsed(s *Session) {
	if len(p.usedOrder) == maxUsedSessions {
		delete(p.used, p.usedOrder[0])
		p.usedOrder = slices.Delete(p.usedOrder, 0, 1)
	}

	k := s.fingerprint()
	p.used[k] = true
	p.usedOrder = append(p.usedOrder, k)
}

func (p *Port) newLink(id fabric.MemberID, s *Session) (*link, error) {
	c := &p.cfg
	send, err := firstKey(s.SendKey, s.SendIndex)
	if err != nil {
		return nil, err
	}
	recv, err := firstKey(s.RecvKey, s.RecvIndex)
	if err != nil {
		return nil, err
	}

	return newLink(&linkConfig{
		peer:          id,
		incarnation:   s.PeerIncarnation,
		windows:       c.Window,
		maxFrame:      c.MaxFrame,
		queueFrames:   c.queueFrames,
		ticketTimeout: int64(c.TicketTimeout),
		idleTimeout:   int64(c.IdleTimeout),
		rowInterval:   int64(c.RowInterval),
		keepAlive:     int64(min(c.IdleTimeout/keepAlivesPerIdle, maxKeepAlive)),
		rekeyAfter:    c.rekeyAfter,
		maxDatagram:   min(p.socket.maxDatagramSize(s.Addr), c.maxDatagram),
		sendIndex:     s.SendIndex,
		recvIndex:     s.RecvIndex,
		sendKey:       send,
		recvKey:       recv,
		fingerprint:   s.fingerprint(),
		addr:          s.Addr,
		random:        random,
	}, p.now())
}

func random() uint64 {
	var b [8]byte
	_, _ = rand.Read(b[:]) // crypto/rand.Read never fails
	return binary.LittleEndian.Uint64(b[:])
}

// peer returns the state for the given member, creating it if necessary. p.mu must be held.
func (p *Port) peer(id fabric.MemberID) *peer {
	pe := p.known[id]
	if pe == nil {
		pe = newPeer(p, id)
		p.evictKnownPeer()
		p.known[id] = pe
	}
	return pe
}

// evictKnownPeer forgets one disconnected peer if maxKnownPeers has been reached.
func (p *Port) evictKnownPeer() {
	if len(p.known) < maxKnownPeers {
		return
	}
	connected := p.peers.Load().byID
	for id := range p.known {
		if connected[id] == nil {
			delete(p.known, id)
			return
		}
	}
}

// startSession installs l as the link of pe and marks the peer as connected. p.mu must be held.
func (p *Port) startSession(pe *peer, l *link, s *Session) {
	var ev events
	pe.mu.Lock()
	pe.row = append(pe.row[:0], p.row.Encoded...)
	pe.replace(l, s, errReplaced, false, &ev)
	pe.notifyAsync(&ev)
	pe.mu.Unlock()

	p.publishPeers(func(set *peerSet) { set.byID[pe.id] = pe })
	p.pump.arm(p.now())
}

// publishPeers applies edit to a copy of the peer set and publishes the copy. p.mu must be held.
func (p *Port) publishPeers(edit func(*peerSet)) {
	old := p.peers.Load()
	set := &peerSet{byID: make(map[fabric.MemberID]*peer), byIndex: make(map[uint64]*peer)}
	maps.Copy(set.byID, old.byID)
	edit(set)
	for _, pe := range set.byID {
		set.list = append(set.list, pe)
	}
	slices.SortFunc(set.list, func(a, b *peer) int { return cmp.Compare(a.id, b.id) })

	// Divide the socket's receive buffer among the peers. Half of the size that the kernel reports
	// is bookkeeping overhead.
	burst := uint32(max(p.info.receiveBuffer/2/max(len(set.list), 1), 4*minDatagram))
	for _, pe := range set.list {
		pe.mu.Lock()
		if pe.link != nil {
			set.byIndex[pe.link.cfg.recvIndex] = pe
			pe.link.setBurst(p.now(), burst)
		}
		pe.mu.Unlock()
	}
	p.peers.Store(set)

	// setBurst may have scheduled flow control updates, which makes the links' deadlines earlier.
	// Update the timer only now, because it computes the next deadline from the published peer set.
	for _, pe := range set.list {
		pe.mu.Lock()
		if pe.link != nil {
			p.pump.setDeadline(pe, pe.link.deadline(), p.now())
		}
		pe.mu.Unlock()
	}
}

// Disconnect closes the session with a peer and sends the peer a best-effort notification. Send
// refuses frames for the peer with [fabric.ErrUnknownPeer] until Connect is called again.
func (p *Port) Disconnect(id fabric.MemberID) {
	p.mu.Lock()
	defer p.mu.Unlock()

	pe := p.peers.Load().byID[id]
	if pe == nil || p.isClosed() {
		return
	}
	p.publishPeers(func(set *peerSet) { delete(set.byID, id) })

	var ev events
	pe.mu.Lock()
	pe.newestIncarnation = 0 // Forget the incarnation, so that the next Connect accepts any incarnation.
	pe.replace(nil, nil, errDisconnected, true, &ev)
	pe.notifyAsync(&ev)
	pe.mu.Unlock()
}

// SetGate allows (open is true) or blocks traffic with a peer, which need not be connected yet.
// Traffic is allowed by default. Blocking it reports all unacknowledged frames as lost. While
// traffic is blocked, the port sends nothing to the peer, drops the peer's datagrams without
// acknowledging them, and refuses frames with [fabric.ErrLinkDown].
func (p *Port) SetGate(id fabric.MemberID, open bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.isClosed() || id == 0 || id == p.cfg.Self {
		return
	}

	pe := p.peer(id)
	var ev events
	pe.mu.Lock()
	defer pe.mu.Unlock()
	if pe.gateClosed == !open {
		return
	}

	pe.gateClosed = !open
	if pe.link != nil {
		pe.link.setGate(p.now(), open, &ev)
		pe.notifyAsync(&ev)
		p.pump.arm(p.now())
	}
}

// Close implements [fabric.Port]. It sends each peer a single, best-effort notification.
func (p *Port) Close() error {
	p.mu.Lock()
	if p.closed.Swap(true) {
		// A second caller must not return while the handler can still be called (invariant P9).
		p.mu.Unlock()
		<-p.closeDone
		return nil
	}
	for _, pe := range p.known {
		pe.close()
	}
	p.mu.Unlock()

	// Closing the socket unblocks the reader. Once all goroutines have exited, nothing adds to
	// p.lost any more.
	close(p.done)
	err := p.socket.close()
	p.group.Wait()
	if len(p.lost) > 0 {
		p.handler.Resolve(p.lost)
	}
	close(p.closeDone)
	return err
}

// close closes the peer's session permanently. The peer starts no goroutines afterwards.
func (pe *peer) close() {
	var ev events
	pe.mu.Lock()
	defer pe.mu.Unlock()
	if pe.link != nil {
		pe.link.close(pe.port.now(), fabric.ErrClosed, true, &ev)
		pe.transmit(1, false)
	}
	pe.closed = true
	pe.port.deferToClose(ev.resolved)
}

// deferToClose saves the outcomes of sent frames, which Close later reports to the handler.
func (p *Port) deferToClose(settled []fabric.Resolution) {
	p.lostMu.Lock()
	defer p.lostMu.Unlock()
	p.lost = append(p.lost, settled...)
}
