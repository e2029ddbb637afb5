package network

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/timing"
	"github.com/raftdv/dv/internal/network/bootstrap"
	"github.com/raftdv/dv/internal/network/reach"
)

// A Port is a [fabric.Port] that reaches each peer over the best fabric that works, or through
// relays. It is safe for concurrent use. Package mesh says how its guarantees differ
// from those of a single fabric.
type Port struct {
	self    Identity
	handler fabric.Handler
	watcher ProcessWatcher // nil if the handler is none
	links   *Links
	caps    fabric.Capabilities
	started time.Time // the zero of the router's clock
	closed  atomic.Bool
	wg      sync.WaitGroup

	// Locks are acquired in this order: peersMu, rows.mu or fifo.mu, and last mu. Only peersMu is ever
	// held while the handler runs.
	peersMu sync.Mutex // serializes AddPeer, RemovePeer and Close, and guards former
	// A peer does not know that it was removed and added again, and may name a frame from before.
	former removedPeers[*fifoReceiver]
	peers  atomic.Pointer[map[fabric.MemberID]*portPeer]
	rows   rowPublisher
	fifo   fifoSender

	broadcast chan struct{} // asks run to send the row to all peers; capacity 1

	mu     sync.Mutex // guards the fields below
	router *reach.Router
	alarm  *timing.Alarm // fires at the router's deadline
}

var _ fabric.Port = (*Port)(nil)

// A ProcessWatcher is a handler that also learns what has become of the peers' processes. A link
// that goes down does not tell, because it may only have been cut. The methods are called
// concurrently with all others. They must not block, remove a peer or close the port.
type ProcessWatcher interface {
	// Exited reports that a process of the peer has exited. It is called once per process.
	Exited(peer fabric.MemberID)
	// Unavailable reports that no process at the peer's URL accepts this member. It is called after
	// every failed dial.
	Unavailable(peer fabric.MemberID, why error)
}

// A ListenerWatcher is a handler that also learns when the port can accept no more connections.
type ListenerWatcher interface {
	// ListenerFailed reports that the listener has failed, and not because of Close. The existing
	// connections remain. The method must not block or close the port.
	ListenerFailed(err error)
}

// Open starts a member, and connects it to cfg.Peers in the background. h receives the port's input,
// possibly before Open returns, and may also implement [ProcessWatcher] and [ListenerWatcher].
//
// A fabric that cannot be opened is skipped, with a warning in the log. Open fails if cfg is invalid,
// if the member cannot listen, or if none of the fabrics can be opened.
func Open(self Identity, cfg Config, h fabric.Handler) (*Port, error) {
	if self.Incarnation == 0 {
		self.Incarnation = uint64(fabric.NewLocalClock().Now().Nanos)
	}

	p := &Port{
		self:      self,
		handler:   h,
		started:   time.Now(),
		broadcast: make(chan struct{}, 1),
	}
	p.watcher, _ = h.(ProcessWatcher)
	p.peers.Store(&map[fabric.MemberID]*portPeer{})

	program := LinksConfig{
		Identity: self,
		Receiver: func(f *Fabric) fabric.Handler { return &receiver{port: p, fabric: f} },
	}
	if w, ok := h.(ListenerWatcher); ok {
		program.ListenerFailed = w.ListenerFailed
	}

	links, err := NewLinks(cfg, program)
	if err != nil {
		return nil, fmt.Errorf("mesh: %w", err)
	}

	p.links = links
	p.caps = fabric.Capabilities{
		Name:          "mesh",
		MaxFrame:      links.stream.MaxFrame - fifoTrailerLen,
		TicketTimeout: links.cfg.AckTimeout,
	}
	p.rows.prompt = make([][]fabric.MemberID, len(links.fabrics))
	p.fifo.pending = map[uint64]fifoFrame{}
	p.alarm = timing.NewAlarm(p.started)
	p.router = reach.NewRouter(p.routerConfig(), p.now())

	for id, u := range cfg.Peers {
		if id == self.ID {
			continue
		}
		if err := p.AddPeer(id, u); err != nil {
			return nil, errors.Join(err, p.Close())
		}
	}

	links.Start()
	p.wg.Go(p.run)
	return p, nil
}

// AddPeer adds another member, or changes its URLs. Two members communicate once each has added the
// other. If the member does not answer at peerURL, the port tries the alternatives in turn. AddPeer fails if
// the ID or a URL could not be listed in Config.Peers, or with [fabric.ErrClosed]. It must not be called from
// the handler.
func (p *Port) AddPeer(id fabric.MemberID, peerURL string, alternatives ...string) error {
	if id == 0 || id == p.self.ID {
		return fmt.Errorf("mesh: cannot add a peer with the ID %s: use the nonzero ID of another member", id)
	}

	var urls bootstrap.URLs
	for _, text := range append([]string{peerURL}, alternatives...) {
		u, err := p.links.cfg.ParseURL(text)
		if err != nil {
			return fmt.Errorf("mesh: %w", err)
		}
		urls = append(urls, u)
	}

	p.peersMu.Lock()
	defer p.peersMu.Unlock()
	if p.closed.Load() {
		return fabric.ErrClosed
	}
	if known := p.peer(id); known != nil {
		if !slices.Equal(known.links.URLs(), urls.Strings()) {
			known.links.SetURLs(urls)
		}
		return nil
	}

	received, ok := p.former.take(id)
	if !ok {
		received = new(fifoReceiver)
	}
	peer := &portPeer{port: p, id: id, received: received}
	peer.route.Store(reach.None)
	peer.links = p.links.NewPeer(id, urls, peer)

	peers := maps.Clone(p.allPeers())
	peers[id] = peer
	p.peers.Store(&peers)

	p.input(func(r *reach.Router, now time.Duration) { r.AddPeer(now, id, peer.links.Restored()) })
	peer.links.Start()
	return nil
}

// RemovePeer disconnects from a member, and reports its link as down and its unacknowledged frames as
// lost. It does nothing if the member is not a peer. It must not be called from the handler.
func (p *Port) RemovePeer(id fabric.MemberID) {
	p.peersMu.Lock()
	defer p.peersMu.Unlock()
	peer := p.peer(id)
	if peer == nil || p.closed.Load() {
		return
	}

	peers := maps.Clone(p.allPeers())
	delete(peers, id)
	p.peers.Store(&peers)

	peer.links.Remove()
	p.former.put(id, peer.received)
	p.input(func(r *reach.Router, now time.Duration) {
		r.RemovePeer(now, id)
		peer.route.Store(reach.None)
	})
	peer.reportLink(fabric.LinkState{Err: fabric.ErrUnknownPeer})
}

// allPeers returns the current peers. The map is never modified, so readers need no lock.
func (p *Port) allPeers() map[fabric.MemberID]*portPeer { return *p.peers.Load() }

// peer returns the peer with the given ID, or nil.
func (p *Port) peer(id fabric.MemberID) *portPeer { return p.allPeers()[id] }

// Peers returns the route and the state of the links to each peer.
func (p *Port) Peers() map[fabric.MemberID]PeerState {
	states := map[fabric.MemberID]PeerState{}
	for id, peer := range p.allPeers() {
		states[id] = peer.links.State()
	}
	return states
}

// Fabrics is like [Links.Fabrics]. Use the ports of the result only to read their statistics.
func (p *Port) Fabrics() []*Fabric { return p.links.Fabrics() }

// RelayStats returns the statistics of the connections that this member relays.
func (p *Port) RelayStats() RelayStats { return p.links.RelayStats() }

// Capabilities implements [fabric.Port]. A frame that is too large for the current route takes the
// next fabric that can carry it.
func (p *Port) Capabilities() fabric.Capabilities { return p.caps }

// Now implements [fabric.Port].
func (p *Port) Now() fabric.Time { return p.links.stream.Port.Now() }

// Close implements [fabric.Port]. It also closes the listener.
func (p *Port) Close() error {
	p.peersMu.Lock()
	defer p.peersMu.Unlock()
	if p.closed.Swap(true) {
		return nil
	}

	p.links.Close()
	p.wg.Wait()

	p.mu.Lock()
	defer p.mu.Unlock()
	p.alarm.Stop()
	return nil
}

// A portPeer is a Port's state for one peer. It implements PeerHandler.
type portPeer struct {
	port  *Port
	id    fabric.MemberID
	links *Peer

	route      atomic.Int32   // a fabric's index or reach.None; written with Port.mu held
	inHandler  atomic.Int32   // running calls of the handler with this peer's input
	heardAt    timing.Instant // when frames were last reported to the router
	rejectedAt timing.Instant

	news     peerNews
	sent     fifoLanes // guarded by Port.fifo.mu
	received *fifoReceiver
}

func (p *portPeer) Handshake(process Process) {
	p.port.input(func(r *reach.Router, now time.Duration) {
		r.Handshake(p.id, process.Incarnation)
		if process.Disowned {
			r.Restarted(now, p.id, process.Incarnation)
		}
	})

	p.port.fifo.setIncarnation(&p.sent, process.Newest)
	if process.Disowned {
		p.news.forgetIncarnation()
	}
}

func (p *portPeer) Failed(err error, notRunning bool) {
	unavailable := notRunning || Incompatible(err) || errors.Is(err, ErrUnknownMember)
	if unavailable && p.port.watcher != nil {
		p.port.watcher.Unavailable(p.id, err)
	}
}

func (p *portPeer) Died() {
	if p.port.watcher != nil {
		p.port.watcher.Exited(p.id)
	}
}

// The handler of a Port sees only the effect of these events on the links.
func (p *portPeer) Connected(bool) {}
func (p *portPeer) Responded()     {}
func (p *portPeer) SessionFailed() {}

func (p *portPeer) Status() (reach.Status, time.Duration) {
	p.port.mu.Lock()
	defer p.port.mu.Unlock()

	s, _ := p.port.router.Status(p.id)
	return s, p.port.now()
}

func (p *portPeer) Sample(port int, s reach.Sample) {
	p.port.input(func(r *reach.Router, now time.Duration) { r.Sample(now, p.id, port, s) })
}

// rejectLogInterval is the minimum time between two log messages about a peer's malformed input.
const rejectLogInterval = time.Second

func (p *portPeer) reject(err error) {
	if p.rejectedAt.Every(time.Now(), rejectLogInterval) {
		p.links.lg.Warn("rejected a message from peer", slog.Any("error", err))
	}
}
