package network

import (
	"log/slog"
	"time"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/network/reach"
)

// This file runs a Port's router, which is a pure state machine, with a lock, a clock and a timer.

const (
	// heartbeat is the longest interval between two rows shortly after a sign of a failure.
	heartbeat = 10 * time.Millisecond
	// idleHeartbeat applies at other times. It is long because every heartbeat wakes all peers.
	idleHeartbeat = 200 * time.Millisecond
	// warmUp is the period after the start during which the short heartbeat is used sparingly,
	// because members that start together are short of CPU.
	warmUp = 3 * time.Second
)

func (p *Port) routerConfig() reach.Config {
	return reach.Config{
		Self:   p.self.ID,
		Ports:  p.links.RouterPorts(),
		WarmUp: warmUp,
		Links: &reach.LinkConfig{
			SuspectAfter:  reach.SuspectAfter,
			Heartbeat:     heartbeat,
			IdleHeartbeat: idleHeartbeat,
		},
	}
}

// now returns the time on the router's clock.
func (p *Port) now() time.Duration { return time.Since(p.started) }

// input calls f with the router and the current time, and then acts on the router's output. It calls
// neither the handler nor a port, so the handler may cause inputs itself.
func (p *Port) input(f func(r *reach.Router, now time.Duration)) {
	p.mu.Lock()
	now := p.now()
	peers := p.allPeers()

	// A peer is not silent while its input waits for the handler.
	if now >= p.router.Deadline() {
		for id, peer := range peers {
			if peer.inHandler.Load() > 0 {
				p.router.Pending(now, id)
			}
		}
	}

	f(p.router, now)
	out := p.router.Take()
	for _, c := range out.Routes {
		if peer := peers[c.Peer]; peer != nil {
			peer.route.Store(int32(c.To))
		}
	}
	p.alarm.Set(p.router.Deadline(), now)
	p.mu.Unlock()

	for _, id := range out.Links {
		if peer := peers[id]; peer != nil {
			peer.links.ConnectivityChanged()
		}
	}
	for _, c := range out.Routes {
		if peer := peers[c.Peer]; peer != nil {
			p.logRoute(peer.links, c)
		}
	}

	// The latest row may have been lost on a former route.
	if out.Broadcast || len(out.Routes) > 0 {
		chans.Signal(p.broadcast)
	}
}

func (p *Port) logRoute(peer *Peer, c reach.RouteChange) {
	name := func(route int) string {
		if route == reach.None {
			return "none"
		}
		return p.links.fabrics[route].Name
	}

	attrs := []any{slog.String("from", name(c.From)), slog.String("to", name(c.To))}
	if why := peer.Explain(c); why != nil {
		attrs = append(attrs, slog.Any("reason", why))
	}
	peer.lg.Info("peer route changed", attrs...)
}

// run advances the router at its deadlines and sends its heartbeats, until the port is closed. It
// never calls the handler, which may block.
func (p *Port) run() {
	for {
		select {
		case <-p.alarm.C:
			activity := p.activity()
			p.input(func(r *reach.Router, now time.Duration) {
				p.alarm.Fired()
				for _, a := range activity {
					r.Observe(now, a)
				}
				r.Advance(now)
			})
		case <-p.broadcast:
			p.republish()
		case <-p.links.ctx.Done():
			return
		}
	}
}

// activity returns when data and acks last arrived from each peer. The caller must not hold mu.
func (p *Port) activity() []reach.Activity {
	peers := p.allPeers()
	all := make([]reach.Activity, 0, len(peers))
	for _, peer := range peers {
		all = append(all, peer.links.Activity(int(peer.route.Load()), p.started))
	}
	return all
}
