package reach

import "time"

// None is the index of no fabric.
const None = -1

const (
	// After is how long a third member must have heard both this one and a peer, which
	// do not hear each other, before the peer is reached by relays. A machine that
	// stands still for a moment loses all its links at once, and has no way to anybody;
	// a link that is cut leaves others as they are.
	After = 40 * time.Millisecond
	// First is the same for a peer whose process was never heard: members start one
	// after the other, and their links come up so.
	First = time.Second
	// Settle is how long members have to hear each other before the direct way is taken
	// again.
	Settle = 200 * time.Millisecond
	// Longest bounds what late links make of After.
	Longest = 2 * time.Second
	// Calm is after how long without a late link half of that is forgotten.
	Calm = 30 * time.Second
	// BulkRest is how long a peer gets snapshots by datagrams after the stream lost one's
	// frames: a way that takes small segments and no large ones looks well otherwise.
	BulkRest = time.Minute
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
	fabrics []Fabric
	up      []bool
	used    int // what messages go by, plus 1; 0: nothing
	apart   bool
	trial   trial

	// What views say of the link with the peer.
	known    bool
	direct   bool          // the two hear each other
	detour   bool          // they do not, and somebody hears both
	directAt time.Duration // when direct changed last
	detourAt time.Duration
	met      bool          // they heard each other once, in this life of the peer
	fell     bool          // a fabric has gone down since detour
	sign     time.Duration // when the peer acknowledged something since then first; 0: it did not
	late     time.Duration // the longest detour of a link that was not cut
	lateAt   time.Duration // when it did, or was halved

	ackedAt  time.Duration // when the link last worked both ways
	shortest time.Duration // round trip
	queued   time.Duration // of the last round trip, what was spent in queues
	bulkLost time.Duration // until then snapshots go as messages do
}

// New returns a peer that no fabric reaches yet.
func New(fabrics []Fabric) Peer { return Peer{fabrics: fabrics, up: make([]bool, len(fabrics))} }

// Route is what messages go by, or None.
func (p *Peer) Route() int { return p.used - 1 }

// Apart reports whether the peer is to be reached by relays.
func (p *Peer) Apart() bool { return p.apart }

// Direct reports whether the two members hear each other, as far as views know, and
// since when that is so.
func (p *Peer) Direct() (direct bool, since time.Duration) { return p.direct, p.directAt }

// IsUp reports whether a fabric reaches the peer.
func (p *Peer) IsUp(fabric int) bool { return p.up[fabric] }

// Reached reports whether any fabric reaches the peer, by relays or without.
func (p *Peer) Reached(relay bool) bool {
	for i, up := range p.up {
		if up && p.fabrics[i].Relay == relay {
			return true
		}
	}
	return false
}

// Link takes a port's word on whether it reaches the peer.
func (p *Peer) Link(now time.Duration, fabric int, up bool) {
	if p.up[fabric] && !up && !p.fabrics[fabric].Relay {
		p.fell = true
	}
	p.up[fabric] = up
	p.choose(now)
}

// Met: the peer has another process, which was not heard yet.
func (p *Peer) Met() { p.met = false }

// Knew reports whether the peer's process was heard, and Know says so: it outlives a peer
// that is removed and added again.
func (p *Peer) Knew() bool { return p.met }

// Know is told what Knew said.
func (p *Peer) Know(met bool) { p.met = met }

// Heard takes what views know of the link. direct: the two members hear each other;
// detour: they do not, and somebody hears both. Advance draws the conclusions.
func (p *Peer) Heard(now time.Duration, direct, detour bool) {
	if !p.known || p.direct != direct {
		p.directAt = now
	}
	if !p.known || p.detour != detour {
		if by := now - p.detourAt; p.detour && direct && !p.fell && p.sign != 0 && p.sign-p.detourAt < by/2 {
			p.wasLate(now, by)
		}
		p.detourAt, p.fell, p.sign = now, false, 0
	}
	p.known, p.direct, p.detour, p.met = true, direct, detour, p.met || direct
}

// Acked is told when the peer last acknowledged something that this member has sent by a
// fabric that is no relay: a link that moves is not cut, only late. After Longest it is of no
// use all the same: the two may have no fabric in common.
func (p *Peer) Acked(at time.Duration) {
	p.ackedAt = max(p.ackedAt, at)
	if p.detour && p.sign == 0 && at > p.detourAt {
		p.sign = at
	}
}

func (p *Peer) wasLate(now, by time.Duration) {
	if by >= p.late {
		p.late, p.lateAt = min(by, Longest/2), now
	}
}

// patience is how long a detour has to exist before it is taken.
func (p *Peer) patience() time.Duration {
	if !p.met {
		return First
	}
	return min(After+2*p.late+queueFactor*p.queued, Longest)
}

// queueFactor: so many times as long as packets queue on the way, silence says nothing.
const queueFactor = 4

// Advance lets time pass, and returns when it has to be called again at the latest, or 0.
func (p *Peer) Advance(now time.Duration) (next time.Duration) {
	for p.late > 0 && now-p.lateAt >= Calm {
		p.late, p.lateAt = p.late/2, p.lateAt+Calm
		if p.late < After {
			p.late = 0
		}
	}
	switch {
	case p.direct && p.apart:
		next = p.directAt + Settle
	case p.detour && !p.apart:
		next = min(max(p.detourAt, p.ackedAt), p.detourAt+Longest) + p.patience()
	default:
		return 0
	}
	if now < next {
		return next
	}
	p.apart = !p.apart
	p.choose(now)
	return 0
}

// choose finds the route anew.
func (p *Peer) choose(now time.Duration) {
	route := None
	for i, f := range p.fabrics {
		if p.up[i] && !f.Unlisted && (route == None || p.apart && f.Relay) {
			route = i
		}
	}
	if route != None && !p.fabrics[route].Relay {
		route = p.trial.prefer(now, p, route)
	}
	p.used = route + 1
}

// after is the first fabric behind another one that is up, listed and no relay.
func (p *Peer) after(fabric int) int {
	for i := fabric + 1; i < len(p.fabrics); i++ {
		if f := &p.fabrics[i]; p.up[i] && !f.Unlisted && !f.Relay {
			return i
		}
	}
	return None
}

// Without is what the route would be if there were no relays.
func (p *Peer) Without() int { return p.after(None) }

// For is what carries a frame of a size: the route, or else the next fabric that can.
func (p *Peer) For(size int) int {
	route := p.Route()
	if route == None || size <= p.fabrics[route].MaxFrame {
		return route
	}
	return p.any(route+1, size)
}

// Any is what carries a frame of a size, listed or not.
func (p *Peer) Any(size int) int {
	if i := p.For(size); i != None {
		return i
	}
	return p.any(0, size)
}

func (p *Peer) any(from, size int) int {
	for i := from; i < len(p.fabrics); i++ {
		if p.up[i] && size <= p.fabrics[i].MaxFrame {
			return i
		}
	}
	return None
}

// Bulk is what carries a snapshot's frame of a size: the kernel keeps a stream going while
// members wait for a processor; datagrams wait for acknowledgements that the peer has to
// find the time for, after as many as its socket takes.
func (p *Peer) Bulk(now time.Duration, size int) int {
	i := p.For(size)
	if i == None || !p.fabrics[i].Datagrams || now < p.bulkLost {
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
func (p *Peer) BulkLost(now time.Duration) { p.bulkLost = now + BulkRest }
