package raftdv

import (
	"errors"
	"fmt"
	"time"

	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/engine"
	"github.com/raftdv/dv/ordered"
	"github.com/raftdv/dv/raftdv/internal/bootstrap"
)

// A controlHandler applies the events on one peer's control streams: handshakes, failed dials and
// relay queries. It implements bootstrap.Handler, runs on the bootstrap's goroutines, and has no
// state of its own.
type controlHandler struct {
	*env
	peer       *peer
	inner      *rafthttp.Transport
	ports      *portSet
	driver     *driver
	snapshots  *snapshotter
	fallback   *fallback
	requests   *requestRouter
	membership *membership
}

// Met takes what the peer says of itself. It is known before the first frame of that process
// arrives.
func (h *controlHandler) Met(m bootstrap.Process) {
	p := h.peer
	h.setProcess(m)
	if m.Disowned {
		h.forgetImpostor(m.Incarnation)
	}
	if m.Answered {
		h.driver.input(func(e *engine.Engine, _ ordered.Instant) { e.Shown(p.member, m.Incarnation) })
		h.snapshots.transfers.Forgotten(p.member, m.Newest, fmt.Errorf("member %s was restarted", p.id))
	}
}

// setProcess takes what a process of the peer can do.
func (h *controlHandler) setProcess(m bootstrap.Process) {
	p := h.peer
	was := p.isStock()
	p.newest.Store(&m)
	can := engine.Can{
		Rows:        m.Features&bootstrap.FeatureRowAcks != 0,
		Elections:   m.Features&bootstrap.FeatureElections != 0,
		Proposals:   m.Features&bootstrap.FeatureProposals != 0,
		QuorumReads: m.Features&bootstrap.FeatureQuorumReads != 0,
		EarlyCommit: m.Features&bootstrap.FeatureEarlyCommit != 0,
		Confirms:    m.Features&bootstrap.FeatureConfirmations != 0,
		Attempts:    m.Features&bootstrap.FeatureAttempts != 0,
		Remembers:   m.Features&bootstrap.FeatureMemory != 0,
		Claims:      m.Features&bootstrap.FeatureClaims != 0,
		Ordered:     m.Features&bootstrap.FeatureOrdered != 0,
	}
	h.driver.input(func(e *engine.Engine, now ordered.Instant) { e.Met(now, p.member, m.Incarnation, can) })
	if was != p.isStock() {
		h.membership.refreshSoon()
	}
}

// forgetImpostor forgets what somebody has said who dialled in the peer's name, as a newer process than the
// one that has answered.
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
			if !p.paused.Load() { // it was mended meanwhile
				r.stream.WithholdRow(p.member, false)
			}
		}
		if p.ctx.Err() != nil { // it was removed meanwhile
			r.stream.RemovePeer(p.member)
		}
	}
}

// Connected looks at the sessions of udp, shm and verbs: what they are made of may have changed.
func (h *controlHandler) Connected(heard bool) {
	p := h.peer
	if heard {
		p.activate()
	}
	p.wantSessions()
	signal(h.requests.rerouted)
}

// Failed is told of dials while there is no control stream.
func (h *controlHandler) Failed(err error, nobody bool) {
	p := h.peer
	stranger := errors.Is(err, bootstrap.ErrStranger)
	if h.cfg.RequireFabric && stranger {
		h.inner.AddPeer(p.id, p.control.URLs()) // once
		p.rafthttp.unknownToPeer.Store(true)
	}
	nobody = nobody && !(h.cfg.TrustFabric && h.reachedDirectly())
	if bootstrap.Foreign(err) || stranger || nobody {
		h.snapshots.transfers.Forgotten(p.member, 0, fmt.Errorf("member %s has ended or was restarted: %w", p.id, err))
	}
	if nobody {
		h.driver.input(func(m *engine.Engine, now ordered.Instant) { m.Absent(now, p.member) })
	}
	if !p.control.Relayed() {
		p.deactivate(err)
	}
	if errors.Is(err, bootstrap.ErrNotDV) {
		h.setProcess(bootstrap.Process{})
	}
}

// reachedDirectly: a fabric that is no relay reaches the peer.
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

// Died tells the engine, which would wait for silence.
func (h *controlHandler) Died() {
	p := h.peer
	h.driver.input(func(m *engine.Engine, now ordered.Instant) { m.Gone(now, p.member) })
}

// Answers sees to rafthttp, which is not to be used any more with a peer that has just got to
// know this member, nor by a former URL.
func (h *controlHandler) Answers() {
	p := h.peer
	if p.rafthttp.unknownToPeer.Swap(false) { // or it ended, and came back as stock etcd or with another release
		h.wg.Go(func() { h.fallback.disconnect(p) })
	}
	h.fallback.reconnect(p)
}

// Link is asked by the bootstrap, which then makes a relay to the peer, or ends it.
func (h *controlHandler) Link() bootstrap.Link {
	p := h.peer
	r := h.driver.reach(p)
	return bootstrap.Link{
		Apart:   r.Apart,
		Direct:  r.Direct,
		For:     time.Since(h.started) - r.Since,
		Relayed: r.Up[h.ports.relay().index],
	}
}

// Relays is asked by the bootstrap for this member's relays to the peer, and for those of others.
func (h *controlHandler) Relays() (direct bool, relays []fabric.MemberID) {
	p := h.peer
	r := h.driver.reach(p)
	return r.Direct, r.Relays
}
