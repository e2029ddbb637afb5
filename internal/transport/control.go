package transport

import (
	"errors"
	"fmt"
	"time"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/network"
	"github.com/raftdv/dv/internal/network/reach"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/transport/metrics"
)

// A controlHandler applies the events on one peer's control streams: handshakes, failed dials and
// queries of the router. It implements network.PeerHandler, runs on the mesh's goroutines, and has no
// state of its own.
type controlHandler struct {
	*env
	peer       *peer
	driver     *driver
	snapshots  *snapshotter
	requests   *requestRouter
	membership *membership
}

// Handshake records the incarnation and features that a peer announced in a handshake. It is called
// before the first frame from that incarnation arrives.
func (h *controlHandler) Handshake(m network.Process) {
	p := h.peer
	if !m.Proven {
		// Frames must be addressed to the process that receives them. It can be honest and never obtain a
		// proof, for example while this member cannot resolve its URL.
		p.newest.Store(m.Newest)
		h.driver.input(func(e *engine.Engine, now endpoint.Instant) { e.Announced(now, p.member, m.Incarnation) })
		return
	}
	h.setProcess(m)

	if m.Disowned {
		h.driver.input(func(e *engine.Engine, now endpoint.Instant) { e.Restarted(now, p.member, m.Incarnation) })
	}

	// Only a response from the peer's URL settles which of its processes is the current one.
	if m.Answered {
		p.fallback.Dialed(DialAnswered, nil)
		h.driver.input(func(e *engine.Engine, _ endpoint.Instant) {
			e.Proposals.Authenticated(p.member, m.Incarnation)
		})
		h.snapshots.transfers.CancelSends(p.member, m.Newest, fmt.Errorf("member %s was restarted", p.id))
	}
}

// setProcess stores a proven handshake and passes its features to the engine.
func (h *controlHandler) setProcess(m network.Process) {
	p := h.peer
	wasStock := p.isStock()
	p.newest.Store(m.Newest)
	p.proven.Store(&m)
	p.plain.Store(false)
	h.driver.passFeatures(p)

	if wasStock != p.isStock() {
		h.membership.refreshSoon()
	}
}

// passFeatures passes the peer's features to the engine, if they are known.
func (d *driver) passFeatures(p *peer) {
	d.input(func(e *engine.Engine, now endpoint.Instant) {
		if p.proven.Load() != nil || p.plain.Load() {
			m := p.process()
			can := engineFeatures(m.Features)
			can.Audit = can.Audit && !p.links.Provisional()
			e.Handshake(now, p.member, m.Incarnation, can)
		}
	})
}

// Connected is called when a control stream has been established or authenticated.
func (h *controlHandler) Connected(dialed bool) {
	if dialed {
		h.peer.fallback.Dialed(DialConnected, nil)
		h.peer.activate()
	}
	chans.Signal(h.requests.rerouted)
}

// Failed is called when a dial fails while the peer has no control stream. If notRunning is true, no
// process is running at the peer's URL.
func (h *controlHandler) Failed(err error, notRunning bool) {
	p := h.peer
	p.fallback.Dialed(DialFailed, err)

	// Raft sends the peer nothing else until it learns that its snapshot has failed.
	stranger := errors.Is(err, network.ErrUnknownMember)
	if network.Incompatible(err) || stranger || notRunning {
		h.snapshots.transfers.CancelSends(p.member, 0, fmt.Errorf("member %s exited or was restarted: %w", p.id, err))
	}
	if notRunning {
		h.driver.input(func(e *engine.Engine, now endpoint.Instant) { e.Absent(now, p.member) })
	}
	if stranger {
		h.driver.input(func(e *engine.Engine, now endpoint.Instant) { e.Unknown(now, p.member) })
	}

	p.deactivate(err)
	if errors.Is(err, network.ErrNoMesh) {
		h.setProcess(network.Process{}) // The peer runs stock etcd now.
	}
}

// Died reports the peer's exit to the engine, which would otherwise have to wait for a timeout.
func (h *controlHandler) Died() {
	p := h.peer
	h.driver.input(func(e *engine.Engine, now endpoint.Instant) {
		// An election may begin now, in which the member's health counts.
		if h.cfg.Health != nil {
			h.driver.updateHealth(now)
		}
		e.Gone(now, p.member)
	})
}

// Responded is called when a server responds at one of the peer's current URLs.
func (h *controlHandler) Responded() { h.peer.fallback.Dialed(DialResponded, nil) }

// SessionFailed counts a fabric that cannot be used with the peer.
func (h *controlHandler) SessionFailed() { h.peer.metrics.Fallback(metrics.FallbackNoSession) }

// Status returns the router's view of the peer.
func (h *controlHandler) Status() (reach.Status, time.Duration) {
	return h.driver.reach(h.peer), time.Since(h.started)
}

// Sample passes a link's statistics to the engine, whose router compares the fabrics.
func (h *controlHandler) Sample(port int, s reach.Sample) {
	h.driver.input(func(e *engine.Engine, now endpoint.Instant) { e.Sample(now, h.peer.member, port, s) })
}
