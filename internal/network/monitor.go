package network

import (
	"errors"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/shm"
	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/network/bootstrap"
	"github.com/raftdv/dv/internal/network/reach"
)

// The monitor checks the control streams checksPerTimeout times per timeout, and at
// least every maxCheckInterval. That interval also bounds how long a recovered peer remains unused.
const (
	checksPerTimeout = 4
	minCheckInterval = time.Millisecond
	maxCheckInterval = 250 * time.Millisecond
)

// maxSilenceBeforeStall applies after this process has stalled. Peers normally get a fresh timeout
// then, except those that had already been silent for longer than this.
const maxSilenceBeforeStall = 10 * time.Second

// checkInterval returns the longest time between two runs of the periodic work.
func checkInterval(c *Config) time.Duration {
	timeout := min(c.ControlTimeout, c.AckTimeout)
	interval := min(timeout/checksPerTimeout, bootstrap.KeepAlive(c.ControlTimeout), maxCheckInterval)
	return max(interval, minCheckInterval)
}

// CheckEarly starts the periodic check of the peers now, if it is due soon. A program whose own heartbeats
// wake all members can call it with each of them, which saves CPU time in an idle cluster. CheckEarly does
// not block.
func (l *Links) CheckEarly() { l.ticker.TickEarly() }

// Ticks returns a new channel that receives a value whenever a periodic check is due, until Links is closed.
// Unlike LinksConfig.Checked it does not wait for the check, which blocks if the logger does.
func (l *Links) Ticks() <-chan time.Time { return l.ticker.Subscribe() }

// monitor does the periodic work for all peers, until Links is closed.
func (l *Links) monitor() {
	ticks := l.Ticks()
	last := time.Now()
	for chans.Await(l.ctx, ticks) {
		now := time.Now()
		if now.Sub(last) > l.cfg.ControlTimeout/2 {
			l.lastStall.Set(now)
		}
		last = now

		for _, p := range l.allPeers() {
			p.updateGates()
			p.control.Authenticate()
			if p.sessions.retryAt.Due(now) {
				p.wantSessions()
			}
		}
		for _, f := range l.fabrics {
			l.sample(f)
		}
		if checked := l.program.Checked; checked != nil {
			checked()
		}
	}
}

// KeepAlive returns when the peer's last keep-alive arrived on the direct control stream, or the zero
// time, and how long that stream may be silent.
func (p *Peer) KeepAlive() (last time.Time, timeout time.Duration) {
	return p.links.stream.stream.LastKeepAlive(p.id), p.control.Timeout()
}

// Connected reports whether keep-alives are arriving on the direct control stream from the peer.
func (p *Peer) Connected() bool {
	return p.Dialed() && p.links.heardWithin(p.KeepAlive())
}

// heardWithin reports whether heard, the time of a peer's last keep-alive, lies within timeout.
func (l *Links) heardWithin(heard time.Time, timeout time.Duration) bool {
	if heard.IsZero() {
		return false
	}

	// A process that has stalled may have missed keep-alives, so the timeout restarts after the stall.
	resumed, stalled := l.lastStall.Get()
	if stalled && heard.Before(resumed) && resumed.Sub(heard) < maxSilenceBeforeStall {
		heard = resumed
	}
	return time.Since(heard) < timeout
}

// sample passes the statistics of the links in use on f to the router, which compares the fabrics.
func (l *Links) sample(f *Fabric) {
	reporter, ok := f.Port.(fabric.StatsReporter)
	if !ok || f == l.relay || f == l.bulk {
		return
	}

	for _, stats := range reporter.Stats(nil) {
		p := l.peer(stats.Peer)
		switch {
		case p == nil:
		case stats.DownReason != nil:
			p.linkSetupFailed(f, stats.DownReason)
		case p.status().Route == f.Index:
			p.sample(linkSample{LinkStats: stats, fabric: f, at: time.Now()})
		}
	}
}

// linkSetupFailed records why f has no link to the peer. It also reports a new error if that needs
// an operator's attention.
func (p *Peer) linkSetupFailed(f *Fabric, why error) {
	isNew := p.setDownReason(f, why)
	if isNew && errors.Is(why, shm.ErrNotReady) {
		p.reportNoSession(f, why)
	}
}

// A linkSample is a reading of a link's counters.
type linkSample struct {
	fabric.LinkStats
	fabric *Fabric
	at     time.Time
}

// sample passes the change in a link's counters since the previous reading to the router.
func (p *Peer) sample(now linkSample) {
	last := p.lastSample
	p.lastSample = now
	if last.fabric != now.fabric || last.Incarnation != now.Incarnation {
		return // The counters are not comparable.
	}

	s := reach.Sample{
		Span:          now.at.Sub(last.at),
		RTT:           now.RTT,
		ControlRTT:    p.links.stream.stream.RTT(p.id),
		Sent:          now.DatagramsSent - last.DatagramsSent,
		Retransmitted: now.Retransmissions - last.Retransmissions,
		Outage:        p.outage.lastedUntil(last.at),
	}
	for i := range now.Lane {
		s.Frames += now.Lane[i].Acked - last.Lane[i].Acked
	}
	p.handler.Sample(now.fabric.Index, s)
}

// Activity returns the argument for reach.Router.Observe. route is the peer's current route, and
// origin is the zero of the router's clock. Activity takes the locks of the ports.
func (p *Peer) Activity(route int, origin time.Time) reach.Activity {
	a := reach.Activity{
		Peer:           p.id,
		Route:          route,
		StreamBacksOff: p.outage.streamBacksOff(p.links.stream.stream.LastAck(p.id)),
	}
	if bulk := p.links.Bulk(); bulk != nil {
		a.Heard = routerTime(origin, bulk.stream.LastHeard(p.id))
	}

	for i, f := range p.links.routable() {
		reporter, ok := f.Port.(fabric.ContactReporter)
		if !ok {
			continue
		}

		a.Heard = max(a.Heard, routerTime(origin, reporter.LastHeard(p.id)))
		if i == route {
			a.UnackedSince = routerTime(origin, reporter.AckPendingSince(p.id))
		}

		acked := routerTime(origin, reporter.LastAck(p.id))
		if !p.links.isUnlisted(f) {
			a.AckedUsable = max(a.AckedUsable, acked)
		}
		if f == p.links.relay {
			continue // Its acks say nothing about the direct link.
		}

		a.Acked = max(a.Acked, acked)
		if i != route {
			a.AckedElsewhere = max(a.AckedElsewhere, acked)
		}
	}
	return a
}

// routerTime converts a time to a clock that starts at origin, and on which 0 means never.
func routerTime(origin, at time.Time) time.Duration {
	if at.IsZero() {
		return 0
	}
	return max(at.Sub(origin), 1)
}
