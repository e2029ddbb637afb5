package transport

import (
	"errors"
	"log/slog"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/network"
	"github.com/raftdv/dv/internal/network/reach"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/transport/metrics"
	"github.com/raftdv/dv/internal/transport/netstatus"
	"github.com/raftdv/dv/raftdv/status"
)

// A router reports link changes to the engine, and applies the routes that the
// engine chooses. It stores them in peer.route, which is written with driver.mu held.
type router struct {
	*env
	ports    *portSet
	driver   *driver
	notifier *notifier
	requests *requestRouter
}

// linkChanged passes a port's new link state to the engine, and reports the change.
func (rt *router) linkChanged(p *peer, r *network.Fabric, s fabric.LinkState) {
	was := false
	rt.driver.input(func(e *engine.Engine, now endpoint.Instant) {
		if reached, ok := e.Router().Status(p.member); ok {
			was = reached.Up[r.Index]
		}
		e.Link(now, p.member, r.Index, s.Up)
	})

	if was != s.Up {
		p.publish(status.Event{Link: &status.LinkEvent{Fabric: r.Name, Up: s.Up, Reason: netstatus.ErrorText(s.Err)}})
	}
}

// bulkLinkChanged passes the new state of the bulk fabric's link to the engine.
func (rt *router) bulkLinkChanged(p *peer, s fabric.LinkState) {
	rt.driver.input(func(e *engine.Engine, now endpoint.Instant) { e.BulkLink(now, p.member, s.Up) })

	if errors.Is(s.Err, fabric.ErrTimeout) {
		rt.notifier.post(func(time.Time) {
			rt.lg.Info("closed the connection for large messages because the peer has stopped acknowledging them",
				rt.idField(), slog.String("remote-peer-id", p.member.String()), slog.Any("error", s.Err))
		})
	}
}

// follow switches the peer's messages to the port that the engine has chosen. If none reaches the
// peer, messages use the fallback. The caller must hold driver.mu, so changes are applied in order.
func (rt *router) follow(p *peer, c reach.RouteChange) {
	name := func(port int) string {
		if port == reach.None {
			return rt.ports.routeName(noPort)
		}
		return rt.ports.list[port].Name
	}

	why := p.links.Explain(c)
	event := &status.RouteEvent{From: name(c.From), To: name(c.To), Reason: netstatus.ErrorText(why)}

	if c.To == reach.None {
		p.route.Store(noPort)
		p.noFabricSince.Set(time.Now())
	} else {
		p.route.Store(int32(c.To))
		p.noFabricSince.Clear()
	}
	chans.Signal(rt.requests.rerouted)
	p.metrics.Route(event.To)

	// The change is a fallback if the peer loses its port or moves to one with a higher index,
	// which is less preferred.
	if c.From != reach.None && (c.To == reach.None || c.To > c.From) {
		p.metrics.Fallback(fallbackReason(c.Cause, why))
	}

	rt.notifier.post(func(time.Time) { rt.report(p, event, why) })
}

// report logs and publishes a route change.
func (rt *router) report(p *peer, event *status.RouteEvent, why error) {
	p.publish(status.Event{Route: event})
	rt.lg.Info("peer route changed", rt.idField(), slog.String("remote-peer-id", p.member.String()),
		slog.String("from", event.From), slog.String("to", event.To), errorField("reason", why))
}

func fallbackReason(cause reach.Cause, why error) metrics.FallbackReason {
	switch {
	case errors.Is(why, fabric.ErrTimeout), cause == reach.CauseFallback:
		return metrics.FallbackTimeout
	case errors.Is(why, fabric.ErrClosed):
		return metrics.FallbackClosed
	case errors.Is(why, fabric.ErrLinkDown):
		return metrics.FallbackControlStream
	case cause == reach.CauseConnectivity:
		return metrics.FallbackNoDirectLink
	case cause == reach.CauseLosses, cause == reach.CauseSilence:
		return metrics.FallbackDegraded
	case why == nil:
		return metrics.FallbackRemoved
	}
	return metrics.FallbackConnectionLost
}
