package transport

import (
	"errors"
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/reach"
	"github.com/raftdv/dv/raftdv/status"
)

// The monitor checks the control streams checksPerTimeout times per Config.ControlTimeout, and at
// least every maxCheckInterval. That interval also bounds how long a recovered peer remains unused.
const (
	checksPerTimeout = 4
	maxCheckInterval = 250 * time.Millisecond
)

// maxSilenceBeforeStall applies after this process has stalled. Peers normally get a fresh timeout
// then, except those that had already been silent for longer than this.
const maxSilenceBeforeStall = 10 * time.Second

// A monitor periodically checks every peer's control stream for silence. Its goroutine, run, also
// drives the other periodic work: sampling the ports and updating the routes of HTTP requests.
type monitor struct {
	*env
	ports    *portSet
	peers    *peerSet
	requests *requestRouter
	router   *router
}

// run checks the control streams until the transport stops. A short silence disables udp, shm and
// verbs for the peer, and a longer one marks the peer inactive.
func (mo *monitor) run() {
	tick := time.NewTicker(min(mo.cfg.ControlTimeout/checksPerTimeout, maxCheckInterval))
	defer tick.Stop()
	for last := time.Now(); ; {
		select {
		case <-tick.C:
		case <-mo.requests.rerouted:
			mo.requests.updateRoutes()
			continue
		case <-mo.ctx.Done():
			return
		}
		now := time.Now()
		if now.Sub(last) > mo.cfg.ControlTimeout/2 {
			mo.lastStall.Set(now)
		}
		last = now
		for _, p := range mo.peers.all() {
			mo.check(p)
		}
		mo.router.samplePorts()
		mo.requests.updateRoutes()
		mo.metrics.Sample(time.Now())
	}
}

func (mo *monitor) check(p *peer) {
	heard := mo.ports.stream().stream.LastKeepAlive(p.member)
	if p.control.Relayed() {
		p.activate()
	} else {
		p.deactivateIfSilent(heard)
		if !heard.IsZero() && time.Since(heard) < p.control.Timeout() && p.control.Dialed() {
			p.activate()
		}
	}
	mo.router.gate(p, heard)
	p.control.Authenticate()
	p.retrySessions()
}

// heardWithin reports whether heard, the time of the last keep-alive, lies within timeout. If this
// process has stalled since then, it may have missed keep-alives, so the timeout restarts from the
// end of the stall.
func (p *peer) heardWithin(heard time.Time, timeout time.Duration) bool {
	if heard.IsZero() {
		return false
	}
	if late, ok := p.env.lastStall.Get(); ok && heard.Before(late) && late.Sub(heard) < maxSilenceBeforeStall {
		heard = late
	}
	return time.Since(heard) < timeout
}

// connected reports whether keep-alives are arriving on the control stream that this member dialed
// to the peer.
func (p *peer) connected() bool {
	return p.control.Dialed() && p.heardWithin(p.ports.stream().stream.LastKeepAlive(p.member), p.control.Timeout())
}

func (p *peer) activeSince() time.Time {
	p.mu.Lock()
	since := p.activeFrom
	p.mu.Unlock()
	if !since.IsZero() || p.env.cfg.RequireFabric {
		return since
	}
	return p.inner.ActiveSince(p.id)
}

// activate marks the peer active. If it was already active over rafthttp, the earlier time is kept,
// because a change of fabric is not an interruption.
func (p *peer) activate() {
	since := time.Now()
	if over := p.inner.ActiveSince(p.id); !over.IsZero() && over.Before(since) {
		since = over
	}
	p.mu.Lock()
	changed := p.activeFrom.IsZero() && p.ctx.Err() == nil
	if changed {
		p.activeFrom = since
		p.metrics.Active(true)
	}
	p.mu.Unlock()
	if changed {
		p.publish(status.Event{Activity: &status.ActivityEvent{Active: true}})
	}
}

func (p *peer) deactivate(why error) {
	p.mu.Lock()
	was := p.activeFrom
	p.activeFrom = time.Time{}
	p.mu.Unlock()
	if !was.IsZero() {
		p.metrics.Active(false)
		p.publish(status.Event{Activity: &status.ActivityEvent{Reason: errorText(why)}})
		p.env.lg.Info("peer became inactive", zap.String("remote-peer-id", p.id.String()),
			zap.Duration("was-heard-for", time.Since(was)), zap.Error(why))
	}
}

// deactivateIfSilent marks the peer inactive if its control stream has been silent for longer than
// the read timeout.
func (p *peer) deactivateIfSilent(heard time.Time) {
	if limit := p.inner.ReadTimeout(); !heard.IsZero() && time.Since(heard) > limit {
		p.deactivate(errors.New("no data for " + limit.String()))
	}
}

// contacts returns, for each peer, when data and acks last arrived from it.
func (s *peerSet) contacts() (all []reach.Activity) {
	for _, p := range s.all() {
		all = append(all, p.contact())
	}
	return all
}

// contact returns the times at which the ports last received data and acks from the peer.
func (p *peer) contact() reach.Activity {
	since := func(at time.Time) time.Duration {
		if at.IsZero() {
			return 0
		}
		return max(at.Sub(p.env.started), 1)
	}
	s := reach.Activity{Peer: p.member, Route: int(p.route.Load())}
	for i, port := range p.ports.list {
		reporter, ok := port.port.(fabric.ContactReporter)
		if !ok {
			continue
		}
		s.Heard = max(s.Heard, since(reporter.LastHeard(p.member)))
		if i == s.Route {
			s.UnackedSince = since(reporter.AckPendingSince(p.member))
		}
		if port.name == FabricRelay {
			continue
		}
		acked := since(reporter.LastAck(p.member))
		if s.Acked = max(s.Acked, acked); i != s.Route {
			s.AckedElsewhere = max(s.AckedElsewhere, acked)
		}
	}
	return s
}

// ActiveSince returns the time since which the peer's transport has been responding without
// interruption, or the zero time if it is not responding. Delivery acks do not count, because the
// fabric sends them even if the transport is stuck.
func (t *Transport) ActiveSince(id types.ID) time.Time {
	p := t.peers.get(id)
	if p == nil {
		return time.Time{}
	}
	return p.activeSince()
}

// ActivePeers returns the number of peers that are currently responding.
func (t *Transport) ActivePeers() int {
	n := 0
	for _, p := range t.peers.all() {
		if !p.activeSince().IsZero() {
			n++
		}
	}
	return n
}
