package stream

import (
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/port"
	"github.com/raftdv/dv/internal/base/chans"
)

// fabricName is the name that Capabilities reports.
const fabricName = "stream"

// Port is a [fabric.Port] that sends frames over connections attached by the caller. Its methods
// are safe for concurrent use, but Close must not be called from the handler.
type Port struct {
	cfg    Config
	h      fabric.Handler
	caps   fabric.Capabilities
	start  time.Time
	clock  *fabric.LocalClock
	epochs atomic.Uint64
	rows   rowStore
	wg     sync.WaitGroup
	stop   chan struct{} // closed by Close
	closed atomic.Bool
	// attached wakes the watch goroutine when a connection is attached.
	attached chan struct{}

	peers atomic.Pointer[map[fabric.MemberID]*peer] // copy-on-write; writers must hold mu
	mu    sync.Mutex
	// leaving holds the peers that were removed but may still have handler calls running. A peer is
	// deleted from the map when those calls have returned or its ID is added again. The field is
	// guarded by mu.
	leaving map[fabric.MemberID]*peer
}

var (
	_ fabric.Port          = (*Port)(nil)
	_ fabric.StatsReporter = (*Port)(nil)
)

// New returns a port that reports to h and has no peers yet. It fails only if cfg is invalid.
func New(cfg Config, h fabric.Handler) (*Port, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}

	cfg = cfg.withDefaults()
	p := &Port{
		cfg:      cfg,
		h:        h,
		start:    time.Now(),
		clock:    fabric.NewLocalClock(),
		stop:     make(chan struct{}),
		attached: make(chan struct{}, 1),
		leaving:  map[fabric.MemberID]*peer{},
		caps: fabric.Capabilities{
			Name:          fabricName,
			MaxFrame:      cfg.MaxFrame,
			TicketTimeout: cfg.TicketTimeout,
		},
	}

	if cfg.Bulk {
		p.caps.TicketTimeout = cfg.IdleTimeout // The shorter one only takes the link down; see stall.go.
	}

	p.peers.Store(&map[fabric.MemberID]*peer{})
	p.rows.init(p)
	p.wg.Go(p.watch)
	return p, nil
}

// now returns the monotonic time since the port was created, in nanoseconds. The result is never 0.
func (p *Port) now() int64 {
	return int64(time.Since(p.start)) + 1
}

// Now implements [fabric.Port]. The time is logical because the host's clock is not assumed to be
// synchronized.
func (p *Port) Now() fabric.Time { return p.clock.Now() }

// Capabilities implements [fabric.Port].
func (p *Port) Capabilities() fabric.Capabilities { return p.caps }

func (p *Port) peer(id fabric.MemberID) *peer {
	return (*p.peers.Load())[id]
}

// AddPeer registers a peer. Send refuses frames for the peer with [fabric.ErrLinkDown] until
// [Port.AttachSend] is called. AddPeer does nothing if the peer is already registered, if id is 0
// or the local member, or if the port is closed.
func (p *Port) AddPeer(id fabric.MemberID) {
	p.mu.Lock()
	defer p.mu.Unlock()

	validID := id != 0 && id != p.cfg.Self
	if p.closed.Load() || p.peer(id) != nil || !validID {
		return
	}

	q := newPeer(p, id)
	if old := p.leaving[id]; old != nil {
		// Block handler calls for the new peer until finishRemoval(old) releases the lock.
		q.callLock <- struct{}{}
		old.successor = q
		delete(p.leaving, id)
	}
	p.updatePeers(func(peers map[fabric.MemberID]*peer) { peers[id] = q })
}

// RemovePeer closes a peer's connections and unregisters it. Its unacknowledged frames are resolved
// as lost. RemovePeer does not wait for running handler calls, but if the same ID is added again,
// handler calls for the new peer begin only after those calls have returned.
func (p *Port) RemovePeer(id fabric.MemberID) {
	p.mu.Lock()
	defer p.mu.Unlock()

	q := p.peer(id)
	if q == nil || p.closed.Load() {
		return
	}

	p.updatePeers(func(peers map[fabric.MemberID]*peer) { delete(peers, id) })
	p.leaving[id] = q
	q.close(ErrRemoved)
}

// finishRemoval is called after the last handler call for a removed peer. If the same ID has been
// added again, finishRemoval allows handler calls for the new peer to begin.
func (p *Port) finishRemoval(q *peer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if q.successor != nil {
		<-q.successor.callLock
		return
	}
	delete(p.leaving, q.id)
}

// updatePeers applies f to a copy of the peer map and publishes the copy. p.mu must be held.
func (p *Port) updatePeers(f func(map[fabric.MemberID]*peer)) {
	peers := maps.Clone(*p.peers.Load())
	f(peers)
	p.peers.Store(&peers)
}

// AttachSend starts sending frames to a peer on conn, which the peer dialed and on which the caller
// has completed its handshake. buffered holds any bytes that the caller has already read beyond the
// handshake.
//
// On success, the port owns conn, and closes done after the connection has closed and its
// unacknowledged frames have been reported as lost. On failure, the caller must close conn. The
// error wraps [fabric.ErrUnknownPeer], [fabric.ErrClosed] or [ErrStaleIncarnation].
func (p *Port) AttachSend(
	id fabric.MemberID, s Session, conn net.Conn, buffered []byte,
) (done <-chan struct{}, err error) {
	q := p.peer(id)
	if q == nil {
		return nil, p.unknown(id)
	}
	return q.attachSend(s, conn, buffered)
}

// AttachReceive starts receiving frames from a peer on conn, which the local member dialed and on
// which the caller has completed its handshake. The arguments, results and ownership of conn are as
// for [Port.AttachSend].
func (p *Port) AttachReceive(
	id fabric.MemberID, s Session, conn net.Conn, buffered []byte,
) (done <-chan struct{}, err error) {
	q := p.peer(id)
	if q == nil {
		return nil, p.unknown(id)
	}
	return q.attachReceive(s, conn, buffered)
}

func (p *Port) unknown(id fabric.MemberID) error {
	if p.closed.Load() {
		return fabric.ErrClosed
	}
	return fmt.Errorf("%w %s: call AddPeer first", fabric.ErrUnknownPeer, id)
}

// LastKeepAlive returns when a keep-alive or any other data last arrived from the peer on a
// receiving connection, or the zero time if none has. Acks do not count, because they arrive on the
// sending connection. The time does not advance while a handler call for the peer blocks the
// reader.
func (p *Port) LastKeepAlive(id fabric.MemberID) time.Time {
	q := p.peer(id)
	if q == nil {
		return time.Time{}
	}
	heard := q.lastRead.Load()
	if heard == 0 {
		return time.Time{}
	}
	return p.start.Add(time.Duration(heard - 1))
}

// RTT returns the smoothed round-trip time of keep-alives to the peer, or 0 if it is unknown.
func (p *Port) RTT(id fabric.MemberID) time.Duration {
	if q := p.peer(id); q != nil {
		return q.stats.RTT.Load()
	}
	return 0
}

// ClockLead returns a lower bound on how far the local wall clock was ahead of the peer's at the last
// keep-alive. It returns 0 if no keep-alive has been echoed on the current sending connection.
func (p *Port) ClockLead(id fabric.MemberID) time.Duration {
	q := p.peer(id)
	if q == nil {
		return 0
	}
	c := q.send.Load()
	if c == nil {
		return 0
	}
	return time.Duration(c.clockLead.Load())
}

// LastHeard implements [fabric.ContactReporter].
func (p *Port) LastHeard(id fabric.MemberID) time.Time { return p.LastKeepAlive(id) }

// LastAck implements [fabric.ContactReporter]. Keep-alive echoes count as acks.
func (p *Port) LastAck(id fabric.MemberID) time.Time {
	if q := p.peer(id); q != nil {
		if c := q.send.Load(); c != nil {
			return p.start.Add(time.Duration(c.lastRead.Load() - 1))
		}
	}
	return time.Time{}
}

// AckPendingSince implements [fabric.ContactReporter]. The peer sends no acks while its handler blocks.
func (p *Port) AckPendingSince(id fabric.MemberID) time.Time {
	q := p.peer(id)
	if q == nil {
		return time.Time{}
	}
	c := q.send.Load()
	if c == nil {
		return time.Time{}
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.awaitsAck() {
		return time.Time{}
	}
	return p.start.Add(time.Duration(max(c.askedAt, c.lastRead.Load()) - 1))
}

var _ fabric.ContactReporter = (*Port)(nil)

// maxTouched is the maximum number of connections for which Send defers flushing until the end of
// the batch. Any further connections are flushed after each frame.
const maxTouched = 16

// sendCall holds the state of one call to Send.
type sendCall struct {
	now     int64
	peers   map[fabric.MemberID]*peer
	touched [maxTouched]*sendConn
	n       int
}

// Send implements [fabric.Port].
func (p *Port) Send(batch []fabric.Outgoing) error {
	var r fabric.Refusals
	r.Check(batch, &p.caps, p.closed.Load())

	s := sendCall{now: p.now(), peers: *p.peers.Load()}
	for i := range batch {
		if r.Skip(i) {
			continue
		}
		o := &batch[i]
		for j, to := range o.To {
			if err := s.send(to, o, port.Prefix(o, j)); err != nil {
				r.Add(i, o, to, err)
			}
		}
	}

	// Flush only now, so that the frames for one peer share a write.
	for _, c := range s.touched[:s.n] {
		c.flush(s.now)
	}
	return r.Err()
}

func (s *sendCall) send(to fabric.MemberID, o *fabric.Outgoing, prefix []byte) error {
	q := s.peers[to]
	if q == nil {
		return fabric.ErrUnknownPeer
	}
	c := q.send.Load()
	if c == nil {
		return fabric.ErrLinkDown
	}

	if err := c.enqueue(o, prefix, s.now); err != nil {
		return err
	}

	if slices.Contains(s.touched[:s.n], c) {
		return nil
	}
	if s.n == maxTouched {
		c.flush(s.now)
		return nil
	}
	s.touched[s.n] = c
	s.n++
	return nil
}

// watch periodically checks all connections for timeouts. If a check runs much too late, the local
// process was stalled, so watch restarts the timeouts instead of blaming the peers.
func (p *Port) watch() {
	every := p.cfg.tick()
	ticks := p.cfg.Ticks
	if ticks == nil {
		ticks = time.Tick(every)
	}

	var since int64 // when the process last resumed after a stall
	last := p.now()
	for chans.AwaitUnless(p.stop, ticks) {
		now := p.now()
		if now-last > int64(every+min(p.cfg.IdleTimeout, p.cfg.TicketTimeout)/2) {
			since = now
		}
		last = now

		connected := false
		for _, q := range *p.peers.Load() {
			if q.tick(now, since) {
				connected = true
			}
		}
		if connected {
			continue
		}

		// Without connections there are no timeouts, so sleep until a connection is attached.
		if !chans.AwaitUnless(p.stop, p.attached) {
			return
		}
		last = p.now() // The sleep was not a stall.
	}
}

// tick checks the peer's connections for timeouts and reports whether the peer has any connection.
func (q *peer) tick(now, since int64) (connected bool) {
	if c := q.send.Load(); c != nil {
		c.tick(now, since)
		connected = true
	}

	q.mu.Lock()
	r := q.recv
	q.mu.Unlock()
	if r != nil {
		r.tick(now, since)
	}
	return connected || r != nil
}

// Close implements [fabric.Port].
func (p *Port) Close() error {
	p.mu.Lock()
	first := !p.closed.Swap(true)
	p.mu.Unlock()

	if first {
		p.rows.close()
		close(p.stop)
		for _, q := range *p.peers.Load() {
			q.close(fabric.ErrClosed)
		}
	}

	// Later callers wait too, so that none returns while the handler can still be called (invariant
	// P9).
	p.wg.Wait()
	return nil
}
