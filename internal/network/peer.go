package network

import (
	"context"
	"errors"
	"log/slog"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/network/bootstrap"
	"github.com/raftdv/dv/internal/network/reach"
)

// A Peer holds the links to one other member, for a program that uses [Links]. It is safe for
// concurrent use.
type Peer struct {
	links    *Links
	id       fabric.MemberID
	handler  PeerHandler
	lg       *slog.Logger
	control  *bootstrap.Peer
	sessions sessions
	outage   outage
	restored bool
	paused   atomic.Bool
	bulkUp   atomic.Bool // the state of the link on the bulk fabric, which the router does not know

	lastSample linkSample // owned by the monitor

	mu          sync.Mutex // guards downReasons
	downReasons []error    // for each fabric, why its link is down
}

// NewPeer returns a peer that has not been started. urls must not be empty, and no other peer with
// that ID may be running.
func (l *Links) NewPeer(id fabric.MemberID, urls []url.URL, h PeerHandler) *Peer {
	p := &Peer{
		links:       l,
		id:          id,
		handler:     h,
		lg:          l.lg.With(slog.String("remote-peer-id", id.String())),
		outage:      outage{origin: time.Now()},
		downReasons: make([]error, len(l.fabrics)),
	}
	p.control = l.local.NewPeer(id, urls, controlHandler{peer: p})

	l.mu.Lock()
	defer l.mu.Unlock()
	if tokens, ok := l.removed.take(id); ok {
		p.restored = p.control.Restore(tokens)
	}
	return p
}

// Restored reports whether the peer was removed recently, and had the same URLs then.
func (p *Peer) Restored() bool { return p.restored }

// Start begins to dial the peer and to accept its connections. The router must know the peer.
func (p *Peer) Start() {
	l := p.links
	l.mu.Lock()
	l.peers[p.id] = p
	l.mu.Unlock()

	for _, f := range l.fabrics {
		if f.stream != nil {
			f.stream.AddPeer(p.id)
		}
	}
	p.control.Start()
}

// Remove closes the links to the peer, and drops the frames in flight to it. Unless the peer is
// provisional, its credentials are kept for a later NewPeer with the same URLs.
func (p *Peer) Remove() {
	l := p.links
	l.mu.Lock()
	delete(l.peers, p.id)
	l.mu.Unlock()

	p.control.Stop() // Stop first, because the peer's goroutines may still open sessions.
	p.disconnect()
	for _, f := range l.fabrics {
		if f.session != nil {
			f.session.SetGate(p.id, true) // A port may remember a closed gate for ever.
		}
	}

	if !p.Provisional() {
		l.mu.Lock()
		l.removed.put(p.id, p.control.Tokens())
		l.mu.Unlock()
	}
}

// disconnect makes every port forget the peer.
func (p *Peer) disconnect() {
	for _, f := range p.links.fabrics {
		switch {
		case f.stream != nil:
			f.stream.RemovePeer(p.id)
		case f.session != nil:
			f.session.Disconnect(p.id)
		}
	}
}

// Context returns a context that is canceled when the peer is removed or Links is closed.
func (p *Peer) Context() context.Context { return p.control.Context() }

// URLs returns the peer's current URLs.
func (p *Peer) URLs() []string { return p.control.URLs() }

// SetURLs replaces the peer's URLs. Connections and keys from a former URL remain in use until the
// peer responds at a new one.
func (p *Peer) SetURLs(urls []url.URL) { p.control.Update(urls) }

// SetProvisional records whether the peer is known only from its own dial. Such a peer takes no part
// in relays, and is not believed if it reports that this member was removed.
func (p *Peer) SetProvisional(on bool) { p.control.SetProvisional(on) }

// Provisional returns the value last passed to SetProvisional, or false.
func (p *Peer) Provisional() bool { return p.control.Provisional() }

// Pause stops or resumes sending rows to the peer and relaying for it. A program that emulates a cut
// link calls Pause, and drops the peer's frames itself.
func (p *Peer) Pause(on bool) {
	p.paused.Store(on)
	p.control.Pause(on)

	for _, f := range p.links.fabrics {
		if w, ok := f.Port.(fabric.RowWithholder); ok {
			w.WithholdRow(p.id, on)
		}
	}
}

// Paused returns the value last passed to Pause, or false.
func (p *Peer) Paused() bool { return p.paused.Load() }

// ConnectivityChanged must be called when the router lists the peer in reach.Output.Links. It does
// not block.
func (p *Peer) ConnectivityChanged() { p.control.LinkChanged() }

// Dialed reports whether the direct control stream on which the peer's frames arrive is open.
func (p *Peer) Dialed() bool { return p.control.Dialed() }

// ErrTLSFiles is wrapped by an error of [Peer.TryDial] if the connection has succeeded, but would not after a
// restart of this member.
var ErrTLSFiles = bootstrap.ErrTLSFiles

// TryDial sends one request to the peer on a new connection, and returns an error if that fails at all of the
// peer's URLs. It does not affect the links.
func (p *Peer) TryDial(ctx context.Context) error { return p.control.TryDial(ctx) }

// Relayed reports whether the peer's keep-alives are arriving through a relay.
func (p *Peer) Relayed() bool { return p.control.Relayed() }

// RelayedSince returns when the relayed control stream was opened, or the zero time if Relayed is false.
func (p *Peer) RelayedSince() time.Time { return p.control.RelayedSince() }

// ClockLead returns a lower bound on how far this member's wall clock is ahead of the peer's, or 0 if
// there is no direct control stream.
func (p *Peer) ClockLead() time.Duration { return p.links.stream.stream.ClockLead(p.id) }

// BulkFabric returns the fabric for a frame in the bulk lane, given the one that reach.Router.BulkPort
// has chosen, which may be nil. It replaces a fabric that carries Config.Priority by the bulk fabric,
// if the peer has that too. It does so even while that link is down, because congestion is the likely
// cause, and the frame would then fill the share of the network that the priority reserves.
func (p *Peer) BulkFabric(chosen *Fabric) *Fabric {
	if p.links.cfg.Priority == 0 || chosen == nil {
		return chosen
	}

	isMarked := chosen.Name == FabricUDP || chosen.Name == FabricStream
	if isMarked && p.control.WantsBulk() {
		return p.links.bulk
	}
	return chosen
}

// Proof returns a value that proves to the peer that a request outside the mesh comes from this
// member, or nil if the peer has not dialed yet. Different purposes yield different proofs.
func (p *Peer) Proof(purpose string) []byte { return p.control.Proof(purpose) }

// ExpectedProof returns what Proof returns in the process that last responded at the peer's URL. It
// returns nil if there is no such process.
func (p *Peer) ExpectedProof(purpose string) []byte {
	return p.control.ExpectedProof(purpose)
}

// status returns the router's view of the peer. All links of a removed peer are down.
func (p *Peer) status() reach.Status {
	s, _ := p.timedStatus()
	return s
}

// timedStatus is like status, and also returns the time on the router's clock.
func (p *Peer) timedStatus() (reach.Status, time.Duration) {
	s, now := p.handler.Status()
	return p.orDown(s), now
}

// orDown replaces the zero status of a removed peer with one in which all links are down.
func (p *Peer) orDown(s reach.Status) reach.Status {
	if s.Up == nil {
		return reach.Status{Route: reach.None, Up: make([]bool, len(p.links.routable()))}
	}
	return s
}

// setDownReason records why the link on f is down, or nil if it is up. It reports whether why is a
// new error.
func (p *Peer) setDownReason(f *Fabric, why error) bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	isNew := isNewError(p.downReasons[f.Index], why)
	p.downReasons[f.Index] = why
	return isNew
}

// isNewError reports whether err is not nil and has another text than previous.
func isNewError(previous, err error) bool {
	if err == nil {
		return false
	}
	return previous == nil || previous.Error() != err.Error()
}

var (
	errNoDirectLink = errors.New("no direct link between this member and the peer")
	errLosses       = errors.New("high datagram loss; trying another fabric for comparison")
	errNoAcks       = errors.New("frames are no longer acknowledged, but the next fabric works")
	errSilent       = errors.New("the peer acknowledges nothing on any fabric")
)

// Explain returns the reason for a change of the peer's route that the router has just reported. It
// returns nil if nothing was wrong with the former route. It does not call the handler.
func (p *Peer) Explain(c reach.RouteChange) error {
	switch c.Cause {
	case reach.CauseConnectivity:
		return errNoDirectLink
	case reach.CauseLosses:
		return errLosses
	case reach.CauseSilence:
		return errNoAcks
	case reach.CauseFallback:
		if c.To == reach.None {
			return errSilent
		}
	}
	if c.From == reach.None {
		return nil
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	return p.downReasons[c.From]
}

// State returns the current state of the links to the peer. Its Links and Fabrics are indexed by Fabric.Index.
func (p *Peer) State() PeerState { return p.StateWith(p.status()) }

// StateWith is like State, but takes the router's view of the peer instead of calling the handler.
func (p *Peer) StateWith(status reach.Status) PeerState {
	control := p.control.State()
	s := PeerState{
		URLs:          p.URLs(),
		Incarnation:   control.Incarnation,
		Wire:          control.Wire,
		Authenticated: control.Authenticated,
		TLS:           control.TLS,
		Relay:         control.Relay,
		DialError:     control.DialError,
		SessionError:  p.sessions.reason(),
	}
	if control.RelayError != nil {
		s.RelayError = control.RelayError.Error()
	}

	status = p.orDown(status)
	s.Direct = status.Direct
	if status.Route != reach.None {
		s.Route = p.links.fabrics[status.Route].Name
	}

	// The peer's own dials may fail for a reason that only this member can see.
	if own := p.links.own; own != nil && own.loopback != "" && s.Route == "" {
		s.DialError = strings.TrimPrefix(s.DialError+"; "+own.loopback, "; ")
	}

	for i, f := range p.links.fabrics {
		up := p.bulkUp.Load()
		if f != p.links.bulk {
			up = status.Up[i]
		}
		s.Links = append(s.Links, p.linkStats(f, up))
		s.Fabrics = append(s.Fabrics, f.Name)
	}
	return s
}

// linkStats returns the port's counters for the link on f, with the state that the router knows.
func (p *Peer) linkStats(f *Fabric, up bool) fabric.LinkStats {
	stats := fabric.LinkStats{Peer: p.id}
	if reporter, ok := f.Port.(fabric.StatsReporter); ok {
		for _, s := range reporter.Stats(nil) {
			if s.Peer == p.id {
				stats = s
			}
		}
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	stats.Up = up
	stats.DownReason = nil
	if !up { // The monitor may have recorded a stale reason after the link came up.
		stats.DownReason = p.downReasons[f.Index]
	}
	return stats
}

// Wire returns PeerState.Wire without calling the handler.
func (p *Peer) Wire() int { return p.control.State().Wire }

// removedPeers remembers a value for each of the last reach.MaxFormer removed peers, oldest first.
type removedPeers[T any] []removedPeer[T]

type removedPeer[T any] struct {
	id    fabric.MemberID
	value T
}

func (r *removedPeers[T]) put(id fabric.MemberID, value T) {
	r.take(id)
	if len(*r) == reach.MaxFormer {
		*r = slices.Delete(*r, 0, 1)
	}
	*r = append(*r, removedPeer[T]{id: id, value: value})
}

// take returns and forgets the value of a peer.
func (r *removedPeers[T]) take(id fabric.MemberID) (value T, ok bool) {
	i := slices.IndexFunc(*r, func(p removedPeer[T]) bool { return p.id == id })
	if i < 0 {
		return value, false
	}

	value = (*r)[i].value
	*r = slices.Delete(*r, i, i+1)
	return value, true
}
