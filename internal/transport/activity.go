package transport

import (
	"errors"
	"log/slog"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/network/reach"
	"github.com/raftdv/dv/internal/transport/netstatus"
	"github.com/raftdv/dv/raftdv/status"
)

// A monitor does the transport's periodic work. It runs on the goroutine with which the mesh checks
// the links, so an idle member needs no second timer.
type monitor struct {
	*env
	peers    *peerSet
	driver   *driver
	requests *requestRouter
}

func (mo *monitor) check() {
	mo.driver.advance() // This postpones the engine's periodic deadlines beyond the next check.

	for _, p := range mo.peers.all() {
		p.fallback.Check(p.updateActivity)
		mo.checkPlain(p)
		p.checkOneWay()
	}

	chans.Signal(mo.requests.rerouted)
	mo.metrics.Sample(time.Now())
}

func (p *peer) updateActivity() {
	p.checkActivity()
	p.countActivity()
}

// checkActivity marks the peer active while its keep-alives arrive over the direct link, and inactive after
// a long silence.
func (p *peer) checkActivity() {
	heard, timeout := p.links.KeepAlive()
	p.deactivateIfSilent(heard)
	if !heard.IsZero() && time.Since(heard) < timeout {
		p.activate()
	}
}

func (p *peer) activeSince() time.Time {
	p.mu.Lock()
	since := p.activeFrom
	p.mu.Unlock()

	if !since.IsZero() || p.env.cfg.RequireFabric {
		return since
	}
	return p.fallback.ActiveSince()
}

// respondingSince is like activeSince, but also counts a connection through a relay.
func (p *peer) respondingSince() time.Time {
	if since := p.activeSince(); !since.IsZero() {
		return since
	}
	return p.links.RelayedSince()
}

// countActivity updates etcd's metrics of active and disconnected peers.
func (p *peer) countActivity() {
	overFallback := p.fallback.ActiveSince()

	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ctx.Err() != nil {
		return // The metrics of a removed peer are gone.
	}

	since := p.activeFrom
	if since.IsZero() && !p.env.cfg.RequireFabric {
		since = overFallback
	}
	if since.After(p.countedFrom) {
		p.metrics.Active(false) // The peer has been inactive since the last call.
	}
	p.metrics.Active(!since.IsZero())
	p.countedFrom = since
}

// oneWayInterval is the time before and between the warnings of checkOneWay. It exceeds the time in which
// both streams to a dead peer end.
const oneWayInterval = 10 * time.Second

// checkOneWay warns if the peer has dialed this member, but cannot be dialed. etcd has its own warnings.
func (p *peer) checkOneWay() {
	if p.env.inEtcd() || !p.onFabric() || p.responds() {
		p.oneWayAt.Set(time.Now())
		return
	}

	if p.oneWayAt.Every(time.Now(), oneWayInterval) {
		s := p.links.State()
		p.env.lg.Warn("cannot dial a peer that has dialed this member, so none of its messages arrive on a fabric; "+
			"check its URL, DNS and firewalls", p.env.idField(), slog.String("remote-peer-id", p.member.String()),
			slog.Any("remote-peer-urls", s.URLs), slog.String("error", s.DialError))
	}
}

// activate marks the peer active if its control stream is open. If the peer was already active over the fallback,
// the earlier time is kept, because a change of fabric is not an interruption.
func (p *peer) activate() {
	since := time.Now()
	if over := p.fallback.ActiveSince(); !over.IsZero() && over.Before(since) {
		since = over
	}

	// A late call must not revive a removed or lost peer, so check both with the lock held.
	p.mu.Lock()
	changed := p.activeFrom.IsZero() && p.ctx.Err() == nil && p.links.Dialed()
	if changed {
		p.activeFrom = since
	}
	p.mu.Unlock()

	if changed {
		p.countActivity()
		p.publish(status.Event{Activity: &status.ActivityEvent{Active: true}})
	}
}

func (p *peer) deactivate(why error) {
	p.mu.Lock()
	was := p.activeFrom
	p.activeFrom = time.Time{}
	p.mu.Unlock()
	if was.IsZero() {
		return
	}

	p.countActivity()
	p.publish(status.Event{Activity: &status.ActivityEvent{Reason: netstatus.ErrorText(why)}})

	removed := p.ctx.Err() != nil
	if !removed && p.fallback.WarnInactive(why) {
		return
	}
	p.env.lg.Info("peer became inactive", slog.String("remote-peer-id", p.member.String()),
		slog.Duration("was-heard-for", time.Since(was)), slog.Any("error", why))
}

// deactivateIfSilent marks the peer inactive if its control stream has been silent for longer than
// the read timeout.
func (p *peer) deactivateIfSilent(heard time.Time) {
	if limit := p.env.readTimeout(); !heard.IsZero() && time.Since(heard) > limit {
		p.deactivate(errors.New("no data for " + limit.String()))
	}
}

// contacts returns, for each peer, when data and acks last arrived from it.
func (s *peerSet) contacts() (all []reach.Activity) {
	for _, p := range s.all() {
		all = append(all, p.links.Activity(int(p.route.Load()), p.env.started))
	}
	return all
}

// ActiveSince returns the time since which the peer's transport has been responding over the direct
// link without interruption, or the zero time if it is not. Delivery acks do not count, because the
// fabric sends them even if the transport is stuck.
//
// A relay does not count either. etcd permits a member change if enough peers are active, and the
// relay may be the very member that is to be removed.
func (t *Transport) ActiveSince(id types.ID) time.Time {
	p := t.peers.get(id)
	if p == nil {
		return time.Time{}
	}
	return p.activeSince()
}

// RespondingSince is like ActiveSince, but also counts a peer that responds through a relay.
func (t *Transport) RespondingSince(id types.ID) time.Time {
	p := t.peers.get(id)
	if p == nil {
		return time.Time{}
	}
	return p.respondingSince()
}

// DependsOnRelay reports whether the peer responds through a relay while it is not active.
func (t *Transport) DependsOnRelay(id types.ID) bool {
	p := t.peers.get(id)
	return p != nil && p.links.Relayed() && p.activeSince().IsZero()
}

// ActivePeers returns the number of peers that are currently responding over their direct links.
func (t *Transport) ActivePeers() int {
	n := 0
	for _, p := range t.peers.all() {
		if !p.activeSince().IsZero() {
			n++
		}
	}
	return n
}
