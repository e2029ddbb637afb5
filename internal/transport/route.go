package transport

import (
	"errors"
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/reach"
	"github.com/raftdv/dv/internal/transport/metrics"
	"github.com/raftdv/dv/ordered"
	"github.com/raftdv/dv/raftdv/status"
)

// A router reports link changes and link statistics to the engine, and applies the routes that the
// engine chooses. It stores them in peer.route, which is written with driver.mu held.
type router struct {
	*env
	ports    *portSet
	peers    *peerSet
	driver   *driver
	notifier *notifier
	requests *requestRouter
}

// gate enables udp, shm and verbs for the peer only while keep-alives are arriving on the TCP
// connection to its URL. heard is the time of the last keep-alive.
func (rt *router) gate(p *peer, heard time.Time) {
	rt.ports.setGates(p.member, rt.driver.reach(p).Up[rt.ports.stream().index] && p.control.Dialed() && p.heardWithin(heard, p.control.Timeout()))
}

// linkChanged passes a port's new link state to the engine, and reports the change.
func (rt *router) linkChanged(p *peer, r *fabricPort, s fabric.LinkState) {
	p.mu.Lock()
	changed := !s.Up && s.Err != nil && errorText(p.downReason[r.index]) != s.Err.Error()
	p.downReason[r.index] = s.Err
	p.mu.Unlock()
	was, before := false, p.route.Load()
	rt.driver.input(func(m *engine.Engine, now ordered.Instant) {
		if reached, ok := m.Router().Status(p.member); ok {
			was = reached.Up[r.index]
		}
		m.Link(now, p.member, r.index, s.Up)
	})
	if was != s.Up {
		p.publish(status.Event{Link: &status.LinkEvent{Fabric: r.name, Up: s.Up, Reason: errorText(s.Err)}})
	}
	if changed && p.route.Load() == before {
		rt.lg.Info("link to peer is down", rt.idField(),
			zap.String("remote-peer-id", p.id.String()), zap.String("fabric", r.name), zap.NamedError("reason", s.Err))
	}
	if r.name == FabricRelay {
		p.control.LinkChanged()
	}
	if r.name == FabricStream {
		rt.gate(p, r.stream.LastKeepAlive(p.member))
	}
}

// follow switches the peer's messages to the network transport (port) that the engine has chosen.
// If none reaches the peer, messages use rafthttp, which stays connected at all times. The caller
// must hold driver.mu, so changes are applied in order.
func (rt *router) follow(p *peer, c reach.RouteChange) {
	name := func(port int) string {
		if port == reach.None {
			return rt.ports.routeName(rt.ports.lastResort())
		}
		return rt.ports.list[port].name
	}
	event := &status.RouteEvent{From: name(c.From), To: name(c.To)}
	why := routeCauses[c.Cause]
	if c.Cause == reach.CauseLink && c.From != reach.None {
		p.mu.Lock()
		why = p.downReason[c.From]
		p.mu.Unlock()
	}
	event.Reason = errorText(why)
	if c.To == reach.None {
		p.route.Store(rt.ports.lastResort())
		p.rafthttp.noFabricSince.Set(time.Now())
	} else {
		p.route.Store(int32(c.To))
		p.rafthttp.noFabricSince.Clear()
	}
	signal(rt.requests.rerouted)
	p.metrics.Route(event.To)
	// The change is a fallback if the peer loses its port or moves to one with a higher index,
	// which is less preferred.
	if c.From != reach.None && (c.To == reach.None || c.To > c.From) {
		p.metrics.Fallback(fallbackReason(why))
	}
	rt.notifier.post(func(time.Time) { rt.report(p, event, why) })
}

// report logs and publishes a route change.
func (rt *router) report(p *peer, event *status.RouteEvent, why error) {
	p.publish(status.Event{Route: event})
	rt.lg.Info("peer route changed", rt.idField(), zap.String("remote-peer-id", p.id.String()),
		zap.String("from", event.From), zap.String("to", event.To), zap.NamedError("reason", why))
}

var errNoDirectLink = errors.New("no direct link between this member and the peer")

var (
	errLosses = errors.New("high datagram loss; trying another fabric for comparison")
	errNoAcks = errors.New("frames are no longer acknowledged, but the next fabric works")
)

// routeCauses holds the reasons for route changes that are not caused by a port's error.
var routeCauses = map[reach.Cause]error{reach.CauseConnectivity: errNoDirectLink, reach.CauseLosses: errLosses, reach.CauseSilence: errNoAcks}

func fallbackReason(why error) metrics.FallbackReason {
	switch {
	case errors.Is(why, fabric.ErrTimeout):
		return metrics.FallbackTimeout
	case errors.Is(why, fabric.ErrClosed):
		return metrics.FallbackClosed
	case errors.Is(why, fabric.ErrLinkDown):
		return metrics.FallbackControlStream
	case errors.Is(why, errNoDirectLink):
		return metrics.FallbackNoDirectLink
	case errors.Is(why, errLosses), errors.Is(why, errNoAcks):
		return metrics.FallbackDegraded
	case why == nil:
		return metrics.FallbackRemoved
	}
	return metrics.FallbackConnectionLost
}

// samplePorts passes the statistics of each link in use to the engine, which compares the fabrics.
func (rt *router) samplePorts() {
	for _, r := range rt.ports.list {
		reporter, ok := r.port.(fabric.StatsReporter)
		if !ok || r.name == FabricRelay {
			continue
		}
		for _, l := range reporter.Stats(nil) {
			p := rt.peers.get(types.ID(l.Peer))
			switch {
			case p == nil:
			case l.DownReason != nil:
				p.linkSetupFailed(r, l.DownReason)
			case p.route.Load() == int32(r.index):
				rt.sample(p, r.index, &l)
			}
		}
	}
}

// portStats is a sample of a link's counters. at is relative to the transport's start.
type portStats struct {
	fabric.LinkStats
	port int
	at   time.Duration
}

// sample passes the change in a link's counters since the previous sample to the engine. It skips
// the first sample after a change of route or incarnation.
func (rt *router) sample(p *peer, port int, l *fabric.LinkStats) {
	last, now := p.lastStats, portStats{*l, port, time.Since(rt.started)}
	p.lastStats = now
	if last.port != port || last.Incarnation != now.Incarnation {
		return
	}
	s := reach.Sample{
		Span:          now.at - last.at,
		RTT:           now.RTT,
		Sent:          now.DatagramsSent - last.DatagramsSent,
		Retransmitted: now.Retransmissions - last.Retransmissions,
	}
	for i := range now.Lane {
		s.Frames += now.Lane[i].Acked - last.Lane[i].Acked
	}
	rt.driver.input(func(m *engine.Engine, now ordered.Instant) { m.Sample(now, p.member, port, s) })
}
