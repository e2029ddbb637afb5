package reach

// A port reports its link as up for seconds after the last ack, so that it survives a pause. A caller with a
// transport of its own should not wait that long, because raft would hold an election. A peer that acknowledges
// nothing on any usable fabric for Config.FallbackAfter therefore loses its route, until it acknowledges again.

// observeFallback takes the route from a peer that has fallen silent, or returns it to one that has recovered.
func (r *Router) observeFallback(p *routedPeer, a *Activity) {
	if r.cfg.FallbackAfter == 0 {
		return
	}
	if p.IsSilent() {
		if a.AckedUsable > p.unackedSince {
			r.setSilent(p, false)
		}
		return
	}

	if a.Route != p.Route() || a.UnackedSince == 0 {
		p.fallbackAt = 0
		return
	}

	// A busy member gets at most twice the usual time, which still precedes an election.
	patience := min(max(r.cfg.FallbackAfter, p.loadDelay), 2*r.cfg.FallbackAfter)
	patience += queueFactor * p.RTT()

	since := max(a.UnackedSince, a.AckedUsable)
	if since != p.unackedSince || p.fallbackAt == 0 {
		p.unackedSince = since
		p.fallbackAt = since + patience
		p.wasOverdue = false
	}

	switch {
	case r.now < p.fallbackAt:
	case p.wasOverdue:
		r.setSilent(p, true)
	default:
		// If this member has just resumed after a pause, the acks may be waiting in its sockets.
		p.wasOverdue = true
		p.fallbackAt = r.now + roundLength
	}
}

func (r *Router) setSilent(p *routedPeer, silent bool) {
	p.silent = silent
	p.fallbackAt = 0
	p.choose(peerTime(r.now))
	r.reportRoute(p, CauseFallback)
}

// IsSilent reports whether the peer has no route because of Config.FallbackAfter.
func (p *Peer) IsSilent() bool { return p.silent }
