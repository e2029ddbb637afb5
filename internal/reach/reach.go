package reach

import "time"

// None is the index of no fabric.
const None = -1

const (
	// RelayDelay is how long a third member must have heard both this one and a peer, which
	// do not hear each other, before the peer is reached by relays. A machine that
	// stands still for a moment loses all its links at once, and has no way to anybody;
	// a link that is cut leaves others as they are.
	RelayDelay = 40 * time.Millisecond
	// StartupRelayDelay is the same for a peer whose process was never heard: members start one
	// after the other, and their links come up so.
	StartupRelayDelay = time.Second
	// SettleTime is how long members have to hear each other before the direct way is taken
	// again.
	SettleTime = 200 * time.Millisecond
	// MaxRelayDelay bounds what late links make of After.
	MaxRelayDelay = 2 * time.Second
	// LatenessHalfLife is after how long without a late link half of that is forgotten.
	LatenessHalfLife = 30 * time.Second
	// BulkBackoff is how long a peer gets snapshots by datagrams after the stream lost one's
	// frames: a way that takes small segments and no large ones looks well otherwise.
	BulkBackoff = time.Minute
)

// Fabric is what has to be known of one.
type Fabric struct {
	// Unlisted: it carries only what nothing else takes.
	Unlisted bool
	// Relay: it goes by relays.
	Relay bool
	// Stream: the control stream, Datagrams: frames travel in datagrams.
	Stream, Datagrams bool
	// MaxFrame is the largest frame in bytes.
	MaxFrame int
}

// Peer is how one peer is reached. The order of fabrics is that of preference. Times are
// those of one clock, and do not fall. The zero value has no fabrics.
type Peer struct {
	fabrics      []Fabric
	up           []bool
	routePlusOne int // what messages go by, plus 1; 0: nothing
	useRelay     bool
	trial        trial

	// What views say of the link with the peer.
	known        bool
	direct       bool          // the two hear each other
	detour       bool          // they do not, and somebody hears both
	directAt     time.Duration // when direct changed last
	detourAt     time.Duration
	everLinked   bool          // they heard each other once, in this life of the peer
	linkWentDown bool          // a fabric has gone down since detour
	firstAckAt   time.Duration // when the peer acknowledged something since then first; 0: it did not
	lateness     time.Duration // the longest detour of a link that was not cut
	latenessAt   time.Duration // when it did, or was halved

	ackedAt          time.Duration // when the link last worked both ways
	minRTT           time.Duration // round trip
	queueDelay       time.Duration // of the last round trip, what was spent in queues
	bulkBackoffUntil time.Duration // until then snapshots go as messages do
}

// New returns a peer that no fabric reaches yet.
func New(fabrics []Fabric) Peer { return Peer{fabrics: fabrics, up: make([]bool, len(fabrics))} }

// Route is what messages go by, or None.
func (p *Peer) Route() int { return p.routePlusOne - 1 }

// NeedsRelay reports whether the peer is to be reached by relays.
func (p *Peer) NeedsRelay() bool { return p.useRelay }

// Direct reports whether the two members hear each other, as far as views know, and
// since when that is so.
func (p *Peer) Direct() (direct bool, since time.Duration) { return p.direct, p.directAt }

// IsUp reports whether a fabric reaches the peer.
func (p *Peer) IsUp(fabric int) bool { return p.up[fabric] }

// Reachable reports whether any fabric reaches the peer, by relays or without.
func (p *Peer) Reachable(relay bool) bool {
	for i, up := range p.up {
		if up && p.fabrics[i].Relay == relay {
			return true
		}
	}
	return false
}

// SetLink takes a port's word on whether it reaches the peer.
func (p *Peer) SetLink(now time.Duration, fabric int, up bool) {
	if p.up[fabric] && !up && !p.fabrics[fabric].Relay {
		p.linkWentDown = true
	}
	p.up[fabric] = up
	p.choose(now)
}

// Restarted: the peer has another process, which was not heard yet.
func (p *Peer) Restarted() { p.everLinked = false }

// EverLinked reports whether the peer's process was heard, and Know says so: it outlives a peer
// that is removed and added again.
func (p *Peer) EverLinked() bool { return p.everLinked }

// SetEverLinked is told what Knew said.
func (p *Peer) SetEverLinked(met bool) { p.everLinked = met }

// SetConnectivity takes what views know of the link. direct: the two members hear each other;
// detour: they do not, and somebody hears both. Advance draws the conclusions.
func (p *Peer) SetConnectivity(now time.Duration, direct, detour bool) {
	if !p.known || p.direct != direct {
		p.directAt = now
	}
	if !p.known || p.detour != detour {
		if by := now - p.detourAt; p.detour && direct && !p.linkWentDown && p.firstAckAt != 0 && p.firstAckAt-p.detourAt < by/2 {
			p.recordLateness(now, by)
		}
		p.detourAt, p.linkWentDown, p.firstAckAt = now, false, 0
	}
	p.known, p.direct, p.detour, p.everLinked = true, direct, detour, p.everLinked || direct
}

// Acked is told when the peer last acknowledged something that this member has sent by a
// fabric that is no relay: a link that moves is not cut, only late. After Longest it is of no
// use all the same: the two may have no fabric in common.
func (p *Peer) Acked(at time.Duration) {
	p.ackedAt = max(p.ackedAt, at)
	if p.detour && p.firstAckAt == 0 && at > p.detourAt {
		p.firstAckAt = at
	}
}

func (p *Peer) recordLateness(now, by time.Duration) {
	if by >= p.lateness {
		p.lateness, p.latenessAt = min(by, MaxRelayDelay/2), now
	}
}

// relayDelay is how long a detour has to exist before it is taken.
func (p *Peer) relayDelay() time.Duration {
	if !p.everLinked {
		return StartupRelayDelay
	}
	return min(RelayDelay+2*p.lateness+queueFactor*p.queueDelay, MaxRelayDelay)
}

// queueFactor: so many times as long as packets queue on the way, silence says nothing.
const queueFactor = 4

// Advance lets time pass, and returns when it has to be called again at the latest, or 0.
func (p *Peer) Advance(now time.Duration) (next time.Duration) {
	for p.lateness > 0 && now-p.latenessAt >= LatenessHalfLife {
		p.lateness, p.latenessAt = p.lateness/2, p.latenessAt+LatenessHalfLife
		if p.lateness < RelayDelay {
			p.lateness = 0
		}
	}
	switch {
	case p.direct && p.useRelay:
		next = p.directAt + SettleTime
	case p.detour && !p.useRelay:
		next = min(max(p.detourAt, p.ackedAt), p.detourAt+MaxRelayDelay) + p.relayDelay()
	default:
		return 0
	}
	if now < next {
		return next
	}
	p.useRelay = !p.useRelay
	p.choose(now)
	return 0
}

// choose finds the route anew.
func (p *Peer) choose(now time.Duration) {
	route := None
	for i, f := range p.fabrics {
		if p.up[i] && !f.Unlisted && (route == None || p.useRelay && f.Relay) {
			route = i
		}
	}
	if route != None && !p.fabrics[route].Relay {
		route = p.trial.prefer(now, p, route)
	}
	p.routePlusOne = route + 1
}

// nextDirect is the first fabric behind another one that is up, listed and no relay.
func (p *Peer) nextDirect(fabric int) int {
	for i := fabric + 1; i < len(p.fabrics); i++ {
		if f := &p.fabrics[i]; p.up[i] && !f.Unlisted && !f.Relay {
			return i
		}
	}
	return None
}

// DirectRoute is what the route would be if there were no relays.
func (p *Peer) DirectRoute() int { return p.nextDirect(None) }

// RouteFor is what carries a frame of a size: the route, or else the next fabric that can.
func (p *Peer) RouteFor(size int) int {
	route := p.Route()
	if route == None || size <= p.fabrics[route].MaxFrame {
		return route
	}
	return p.firstThatFits(route+1, size)
}

// AnyRouteFor is what carries a frame of a size, listed or not.
func (p *Peer) AnyRouteFor(size int) int {
	if i := p.RouteFor(size); i != None {
		return i
	}
	return p.firstThatFits(0, size)
}

func (p *Peer) firstThatFits(from, size int) int {
	for i := from; i < len(p.fabrics); i++ {
		if p.up[i] && size <= p.fabrics[i].MaxFrame {
			return i
		}
	}
	return None
}

// BulkRoute is what carries a snapshot's frame of a size: the kernel keeps a stream going while
// members wait for a processor; datagrams wait for acknowledgements that the peer has to
// find the time for, after as many as its socket takes.
func (p *Peer) BulkRoute(now time.Duration, size int) int {
	i := p.RouteFor(size)
	if i == None || !p.fabrics[i].Datagrams || now < p.bulkBackoffUntil {
		return i
	}
	for s, f := range p.fabrics {
		if f.Stream && !f.Unlisted && p.up[s] && size <= f.MaxFrame {
			return s
		}
	}
	return i
}

// BulkLost notes that the stream lost a frame of a snapshot.
func (p *Peer) BulkLost(now time.Duration) { p.bulkBackoffUntil = now + BulkBackoff }
