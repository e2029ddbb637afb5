package raftdv

import (
	"errors"
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/shm"
	"github.com/raftdv/dv/internal/engine"
	"github.com/raftdv/dv/ordered"
	"github.com/raftdv/dv/raftdv/internal/metrics"
)

// The values of peer.route that are no index of Transport.fabrics.
const (
	routeRafthttp = -1
	routeNone     = -2
)

// watchesPerTimeout is how often within the control timeout the streams are
// looked at; maxWatch is the longest pause, after which a peer that has come
// back is used again.
const (
	watchesPerTimeout = 4
	maxWatch          = 250 * time.Millisecond
)

// maxLate bounds how old a sign of life may be that a late loop accepts again.
const maxLate = 10 * time.Second

func (t *Transport) lastResort() int32 {
	if t.cfg.RequireFabric {
		return routeNone
	}
	return routeRafthttp
}

// watch looks at the control streams: silence shuts udp, shm and verbs, longer
// silence ends the peer's activity. It also keeps the routes of HTTP requests current.
func (t *Transport) watch() {
	tick := time.NewTicker(min(t.cfg.ControlTimeout/watchesPerTimeout, maxWatch))
	defer tick.Stop()
	for last := time.Now(); ; {
		select {
		case <-tick.C:
		case <-t.rerouted:
			t.routeRequests()
			continue
		case <-t.ctx.Done():
			return
		}
		now := time.Now()
		if now.Sub(last) > t.cfg.ControlTimeout/2 {
			t.late.Set(now)
		}
		last = now
		for _, p := range t.peers.all() {
			p.watch()
		}
		t.comparePorts()
		t.routeRequests()
		t.metrics.Sample(time.Now())
	}
}

func (p *peer) watch() {
	heard := p.t.stream().str.LastKeepAlive(p.member)
	if p.control.Relayed() {
		p.activate()
	} else {
		p.silent(heard)
		if !heard.IsZero() && time.Since(heard) < p.control.Timeout() && p.control.Dialled() {
			p.activate()
		}
	}
	p.gate(heard)
	p.control.Prove()
	p.retrySessions()
}

// fresh reports whether the control stream was heard within a
// timeout. If this member itself ran late, it may have had no chance to hear:
// the timeout then begins anew, and nobody is suspected.
func (p *peer) fresh(heard time.Time, timeout time.Duration) bool {
	if heard.IsZero() {
		return false
	}
	if late, ok := p.t.late.Get(); ok && heard.Before(late) && late.Sub(heard) < maxLate {
		heard = late
	}
	return time.Since(heard) < timeout
}

// gate lets udp, shm and verbs be used only while the peer's URL answers.
func (p *peer) gate(heard time.Time) {
	p.t.setGates(p.member, p.t.driver.reach(p).Up[p.t.stream().index] && p.control.Dialled() && p.fresh(heard, p.control.Timeout()))
}

// linkChanged is told by a port; it may change the route.
func (p *peer) linkChanged(r *fabricPort, s fabric.LinkState) {
	p.mu.Lock()
	news := !s.Up && s.Err != nil && errorText(p.downWhy[r.index]) != s.Err.Error()
	p.downWhy[r.index] = s.Err
	p.mu.Unlock()
	was, before := false, p.route.Load()
	p.t.driver.input(func(m *engine.Engine, now ordered.Instant) {
		if reach, ok := m.Reach(p.member); ok {
			was = reach.Up[r.index]
		}
		m.Link(now, p.member, r.index, s.Up)
	})
	if was != s.Up {
		p.happened(Event{Link: &LinkEvent{r.name, s.Up, errorText(s.Err)}})
	}
	if news && p.route.Load() == before {
		p.t.lg.Info("fabric does not reach peer", zap.String("local-member-id", p.t.ID.String()),
			zap.String("remote-peer-id", p.id.String()), zap.String("fabric", r.name), zap.NamedError("reason", s.Err))
	}
	if r.name == FabricRelay {
		p.control.LinkChanged()
	}
	if r.name == FabricStream {
		p.gate(r.str.LastKeepAlive(p.member))
	}
}

// notMet notes why a port has no link with the peer. What somebody has to mend is told.
func (p *peer) notMet(r *fabricPort, why error) {
	p.mu.Lock()
	news := errorText(p.downWhy[r.index]) != why.Error()
	p.downWhy[r.index] = why
	p.mu.Unlock()
	if news && errors.Is(why, shm.ErrNotReady) {
		p.noSession(r, why)
	}
}

// follow notes that messages to the peer go by another port: rafthttp, kept
// connected all the time, where there is none. The engine's mutex is held: the last word counts.
func (p *peer) follow(c engine.RouteChange) {
	name := func(port int) string {
		if port == engine.None {
			return p.t.routeName(p.t.lastResort())
		}
		return p.t.ports[port].name
	}
	o := told{route: &RouteEvent{From: name(c.From), To: name(c.To)}, peer: p, why: routeCauses[c.Cause]}
	if c.Cause == engine.CauseLink && c.From != engine.None {
		p.mu.Lock()
		o.why = p.downWhy[c.From]
		p.mu.Unlock()
	}
	o.route.Reason = errorText(o.why)
	if c.To == engine.None {
		p.route.Store(p.t.lastResort())
		p.rafthttp.since.Set(time.Now())
	} else {
		p.route.Store(int32(c.To))
		p.rafthttp.since.Clear()
	}
	signal(p.t.rerouted)
	p.metrics.Route(o.route.To)
	if c.From != engine.None && (c.To == engine.None || c.To > c.From) { // ports are in the order of preference
		p.metrics.Fallback(fallbackReason(o.why))
	}
	p.t.driver.toTell(o)
}

// tellRoute says that the route has changed, and why.
func (p *peer) tellRoute(o *told) {
	p.happened(Event{Route: o.route})
	p.t.lg.Info("peer route changed", zap.String("local-member-id", p.t.ID.String()), zap.String("remote-peer-id", p.id.String()),
		zap.String("from", o.route.From), zap.String("to", o.route.To), zap.NamedError("reason", o.why))
}

// routeCauses say why a route changed, where no port has said it.
var routeCauses = map[engine.Cause]error{engine.CauseApart: errApart, engine.CauseLosses: errLosses, engine.CauseSilence: errOwes}

func fallbackReason(why error) metrics.FallbackReason {
	switch {
	case errors.Is(why, fabric.ErrTimeout):
		return metrics.FallbackTimeout
	case errors.Is(why, fabric.ErrClosed):
		return metrics.FallbackClosed
	case errors.Is(why, fabric.ErrLinkDown):
		return metrics.FallbackControlStream
	case errors.Is(why, errApart):
		return metrics.FallbackApart
	case errors.Is(why, errLosses), errors.Is(why, errOwes):
		return metrics.FallbackWorksBadly
	case why == nil:
		return metrics.FallbackRemoved
	}
	return metrics.FallbackConnectionLost
}

func (t *Transport) routeName(route int32) string {
	switch route {
	case routeRafthttp:
		return metrics.Rafthttp
	case routeNone:
		return "none"
	}
	return t.ports[route].name
}

func (p *peer) routeName() string { return p.t.routeName(p.route.Load()) }

var (
	errLosses = errors.New("comparing fabrics, as many datagrams are lost")
	errOwes   = errors.New("nothing is acknowledged any more, while the next fabric works")
)

// comparePorts tells reach what the fabrics in use achieve.
func (t *Transport) comparePorts() {
	for _, r := range t.ports {
		reporter, ok := r.port.(fabric.StatsReporter)
		if !ok || r.name == FabricRelay {
			continue
		}
		for _, l := range reporter.Stats(nil) {
			p := t.peer(types.ID(l.Peer))
			switch {
			case p == nil:
			case l.DownReason != nil:
				p.notMet(r, l.DownReason)
			case p.route.Load() == int32(r.index):
				p.achieved(r.index, &l)
			}
		}
	}
}

// portStats are those of a port's link with a peer, at a time since the start.
type portStats struct {
	fabric.LinkStats
	port int
	at   time.Duration
}

// achieved takes what a port has done since it was asked last; what came before a change
// of route is left out.
func (p *peer) achieved(port int, l *fabric.LinkStats) {
	last, now := p.watched, portStats{*l, port, time.Since(p.t.started)}
	p.watched = now
	if last.port != port || last.Incarnation != now.Incarnation {
		return
	}
	s := engine.Sample{Span: now.at - last.at, RTT: now.RTT, Sent: now.DatagramsSent - last.DatagramsSent, Again: now.Retransmissions - last.Retransmissions}
	for i := range now.Lane {
		s.Frames += now.Lane[i].Acked - last.Lane[i].Acked
	}
	p.t.driver.input(func(m *engine.Engine, now ordered.Instant) { m.Sample(now, p.member, port, s) })
}
