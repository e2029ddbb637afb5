package transport

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/transport/bootstrap"
	"github.com/raftdv/dv/ordered"
)

// A controlHandler applies the events on one peer's control streams: handshakes, failed dials and
// relay queries. It implements bootstrap.Handler, runs on the bootstrap's goroutines, and has no
// state of its own.
type controlHandler struct {
	*env
	peer       *peer
	inner      Fallback
	ports      *portSet
	driver     *driver
	snapshots  *snapshotter
	fallback   *fallback
	requests   *requestRouter
	membership *membership
}

// Handshake records the incarnation and features that a peer announced in a handshake. It is called
// before the first frame from that incarnation arrives.
func (h *controlHandler) Handshake(m bootstrap.Process) {
	p := h.peer
	h.setProcess(m)
	if m.Disowned {
		h.forgetImpostor(m.Incarnation)
	}
	if m.Answered {
		h.driver.input(func(e *engine.Engine, _ ordered.Instant) { e.Proposals.Authenticated(p.member, m.Incarnation) })
		h.snapshots.transfers.CancelSends(p.member, m.Newest, fmt.Errorf("member %s was restarted", p.id))
	}
}

// setProcess stores what a peer announced and passes its features to the engine.
func (h *controlHandler) setProcess(m bootstrap.Process) {
	p := h.peer
	was := p.isStock()
	p.newest.Store(&m)
	h.passFeatures()
	if was != p.isStock() {
		h.membership.refreshSoon()
	}
}

// passFeatures passes the peer's most recent handshake, if there is one, to the engine.
func (h *controlHandler) passFeatures() {
	p := h.peer
	h.driver.input(func(e *engine.Engine, now ordered.Instant) {
		if m := p.newest.Load(); m != nil {
			can := engineFeatures(m)
			can.Audit = can.Audit && !p.control.IsRemote()
			e.Handshake(now, p.member, m.Incarnation, can)
		}
	})
}

func engineFeatures(m *bootstrap.Process) engine.Features {
	return engine.Features{
		Rows:        m.Features&bootstrap.FeatureRowAcks != 0,
		Elections:   m.Features&bootstrap.FeatureElections != 0,
		Proposals:   m.Features&bootstrap.FeatureProposals != 0,
		QuorumReads: m.Features&bootstrap.FeatureQuorumReads != 0,
		EarlyCommit: m.Features&bootstrap.FeatureEarlyCommit != 0,
		Confirms:    m.Features&bootstrap.FeatureConfirmations != 0,
		Attempts:    m.Features&bootstrap.FeatureAttempts != 0,
		Rollback:    m.Features&bootstrap.FeatureRollback != 0,
		Audit:       m.Features&bootstrap.FeatureAudit != 0,
		Ordered:     m.Features&bootstrap.FeatureOrdered != 0,
	}
}

// forgetImpostor discards the state left by a client that dialed in the peer's name and claimed to
// be a newer run (incarnation) of it. The argument "answered" is the incarnation of the real peer,
// which responded at the peer's URL.
func (h *controlHandler) forgetImpostor(answered uint64) {
	p := h.peer
	h.driver.input(func(m *engine.Engine, now ordered.Instant) { m.Restarted(now, p.member, answered) })
	for _, r := range h.ports.list {
		if r.session != nil {
			r.session.Disconnect(p.member)
		}
		if r.stream == nil {
			continue
		}
		r.stream.RemovePeer(p.member)
		r.stream.AddPeer(p.member)
		if p.paused.Load() {
			r.stream.WithholdRow(p.member, true)
			if !p.paused.Load() { // The peer was resumed concurrently.
				r.stream.WithholdRow(p.member, false)
			}
		}
		if p.ctx.Err() != nil { // The peer was removed concurrently.
			r.stream.RemovePeer(p.member)
		}
	}
}

// Connected is called when a control stream has been established or authenticated. The keys of the
// udp, shm and verbs sessions may have changed, so it rechecks them.
func (h *controlHandler) Connected(heard bool) {
	p := h.peer
	if heard {
		p.activate()
	}
	p.wantSessions()
	signal(h.requests.rerouted)
}

// Failed is called when a dial fails while the peer has no control stream. If notRunning is true, no
// process is running at the peer's URL.
func (h *controlHandler) Failed(err error, notRunning bool) {
	p := h.peer
	stranger := errors.Is(err, bootstrap.ErrUnknownMember)
	if h.hasFallback && h.cfg.RequireFabric && stranger {
		h.inner.AddPeer(p.id, p.control.URLs()) // Repeated calls have no effect.
		p.rafthttp.unknownToPeer.Store(true)
	}
	notRunning = notRunning && !(h.cfg.TrustFabric && h.reachedDirectly())
	if bootstrap.Incompatible(err) || stranger || notRunning {
		h.snapshots.transfers.CancelSends(p.member, 0, fmt.Errorf("member %s exited or was restarted: %w", p.id, err))
	}
	if notRunning {
		h.driver.input(func(m *engine.Engine, now ordered.Instant) { m.Absent(now, p.member) })
	}
	if !p.control.Relayed() {
		p.deactivate(err)
	}
	if errors.Is(err, bootstrap.ErrNotDV) {
		h.setProcess(bootstrap.Process{})
	}
}

// reachedDirectly reports whether the peer is reachable on some fabric without relaying through
// another member.
func (h *controlHandler) reachedDirectly() bool {
	p := h.peer
	r := h.driver.reach(p)
	for i, up := range r.Up {
		if up && h.ports.list[i].name != FabricRelay {
			return true
		}
	}
	return false
}

// Died reports the peer's exit to the engine, which would otherwise have to wait for a timeout.
func (h *controlHandler) Died() {
	p := h.peer
	h.driver.input(func(m *engine.Engine, now ordered.Instant) {
		h.driver.checkApply()
		m.Gone(now, p.member)
	})
	if h.cfg.Frames != nil {
		h.cfg.Frames.Exited(p.member)
	}
}

// Responded is called when a server responds at one of the peer's current URLs. If rafthttp was in
// use only because the peer did not know this member, that use ends. If rafthttp is still connected
// to a former URL of the peer, it reconnects.
func (h *controlHandler) Responded() {
	p := h.peer
	// The peer now knows this member, or has restarted with another transport.
	if p.rafthttp.unknownToPeer.Swap(false) {
		h.wg.Go(func() { h.fallback.disconnect(p) })
	}
	h.fallback.reconnect(p)
}

// Link returns the state of the direct link to the peer. Package bootstrap uses it to decide
// whether to open or close a connection through a relay.
func (h *controlHandler) Link() bootstrap.Link {
	p := h.peer
	r := h.driver.reach(p)
	return bootstrap.Link{
		NeedsRelay: r.NeedsRelay,
		Direct:     r.Direct,
		For:        time.Since(h.started) - r.Since,
		Relayed:    r.Up[h.ports.relay().index],
	}
}

// Relays reports whether the peer is reachable directly, and returns the members that can relay to
// it, best first. Remotes are left out.
func (h *controlHandler) Relays() (direct bool, relays []fabric.MemberID) {
	p := h.peer
	r := h.driver.reach(p)
	return r.Direct, slices.DeleteFunc(r.Relays, func(id fabric.MemberID) bool {
		via := h.driver.peers.get(types.ID(id))
		return via == nil || via.control.IsRemote()
	})
}
