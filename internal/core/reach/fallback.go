package reach

import "time"

// None is the fabric index that means that there is no route.
const None = -1

const (
	// RelayDelay is how long the direct link to a peer must be silent before traffic is relayed. A
	// third member must receive from both sides during that time. This distinguishes a failed link
	// from a stalled machine, which loses all its links at once.
	RelayDelay = 40 * time.Millisecond
	// StartupRelayDelay replaces RelayDelay for a peer whose current process has never been linked
	// with this member. It is longer because members start, and their links come up, at different
	// times.
	StartupRelayDelay = time.Second
	// SettleTime is how long two members must hear each other before they stop using relays.
	SettleTime = 200 * time.Millisecond
	// MaxRelayDelay limits how far a slow link can extend RelayDelay.
	MaxRelayDelay = 2 * time.Second
	// LatenessHalfLife is the interval at which Peer.lateness, the extra delay that is tolerated on
	// a link that has proved slow, is halved.
	LatenessHalfLife = 30 * time.Second
	// BulkBackoff is how long snapshots are sent as datagrams after the TCP stream has lost a
	// snapshot frame. A path that passes small segments but drops large ones would otherwise look
	// healthy.
	BulkBackoff = time.Minute
)

// Fabric describes the properties of a fabric that affect routing.
type Fabric struct {
	// Unlisted marks a fabric that is not in the configured list of fabrics. It is used only for
	// frames that no other fabric can carry.
	Unlisted bool
	// Relay marks a fabric that sends through other members.
	Relay bool
	// Stream marks the fabric that sends over the TCP control connection, and Datagrams marks a
	// fabric that sends frames as datagrams.
	Stream, Datagrams bool
	// MaxFrame is the maximum frame size in bytes.
	MaxFrame int
}

// Peer holds the routing state for one peer. Fabrics are identified by their index in the list
// passed to New. All times must come from the same monotonic clock. The zero value has no fabrics.
// A Peer is not safe for concurrent use.
type Peer struct {
	fabrics      []Fabric
	up           []bool
	routePlusOne int // current route plus 1, so that the zero value means None
	useRelay     bool
	trial        trial

	// Connectivity as last reported to SetConnectivity, and the history of the link.
	known  bool
	direct bool // the two members hear each other
	// the two members do not receive from each other, but a third member receives from both and
	// could relay
	relayable    bool
	directAt     time.Duration // when direct last changed
	relayableAt  time.Duration
	everLinked   bool          // the peer's current process has been linked with this member
	linkWentDown bool          // a direct link has gone down since relaying became possible
	firstAckAt   time.Duration // time of the first ack since relaying became possible, or zero
	lateness     time.Duration // longest silence of the peer that turned out to be a delay and not a link failure
	latenessAt   time.Duration // when lateness was last set or halved

	ackedAt          time.Duration // when the link last worked in both directions
	minRTT           time.Duration // shortest round-trip time observed
	queueDelay       time.Duration // latest round-trip time minus minRTT
	bulkBackoffUntil time.Duration // until then, snapshots use the same fabric as other messages
}

// New returns a Peer whose fabrics are all down. fabrics is in order of preference.
func New(fabrics []Fabric) Peer { return Peer{fabrics: fabrics, up: make([]bool, len(fabrics))} }

// Route returns the fabric for ordinary messages, or None.
func (p *Peer) Route() int { return p.routePlusOne - 1 }

// NeedsRelay reports whether the peer should be reached through relays.
func (p *Peer) NeedsRelay() bool { return p.useRelay }

// Direct reports whether the two members hear each other, according to SetConnectivity, and when
// that last changed.
func (p *Peer) Direct() (direct bool, since time.Duration) { return p.direct, p.directAt }

// IsUp reports whether the given fabric has a link to the peer.
func (p *Peer) IsUp(fabric int) bool { return p.up[fabric] }

// Reachable reports whether any relay fabric (if relay is true) or any direct fabric (if it is
// false) has a link to the peer.
func (p *Peer) Reachable(relay bool) bool {
	for i, up := range p.up {
		if up && p.fabrics[i].Relay == relay {
			return true
		}
	}
	return false
}

// SetLink records that a fabric's link to the peer went up or down, and updates the route.
func (p *Peer) SetLink(now time.Duration, fabric int, up bool) {
	if p.up[fabric] && !up && !p.fabrics[fabric].Relay {
		p.linkWentDown = true
	}
	p.up[fabric] = up
	p.choose(now)
}

// Restarted records that the peer has a new process, which has not been linked with this member
// yet.
func (p *Peer) Restarted() { p.everLinked = false }

// EverLinked reports whether the peer's current process has ever been linked with this member.
func (p *Peer) EverLinked() bool { return p.everLinked }

// SetEverLinked restores the result of EverLinked for a peer that was removed and added again.
func (p *Peer) SetEverLinked(linked bool) { p.everLinked = linked }

// SetConnectivity records the connectivity that the members report. direct is true if this member
// and the peer hear each other. relayable is true if they do not, but a third member hears both.
// The route changes at a later call to Advance.
func (p *Peer) SetConnectivity(now time.Duration, direct, relayable bool) {
	if !p.known || p.direct != direct {
		p.directAt = now
	}
	if !p.known || p.relayable != relayable {
		if by := now - p.relayableAt; p.relayable && direct && !p.linkWentDown && p.firstAckAt != 0 && p.firstAckAt-p.relayableAt < by/2 {
			p.recordLateness(now, by)
		}
		p.relayableAt, p.linkWentDown, p.firstAckAt = now, false, 0
	}
	p.known, p.direct, p.relayable, p.everLinked = true, direct, relayable, p.everLinked || direct
}

// Acked records when the peer last acknowledged a frame sent over a direct fabric. Acks show that
// the link is slow instead of broken, so they postpone the use of relays. They postpone it by at
// most MaxRelayDelay, because the two members may have no usable fabric in common.
func (p *Peer) Acked(at time.Duration) {
	p.ackedAt = max(p.ackedAt, at)
	if p.relayable && p.firstAckAt == 0 && at > p.relayableAt {
		p.firstAckAt = at
	}
}

func (p *Peer) recordLateness(now, by time.Duration) {
	if by >= p.lateness {
		p.lateness, p.latenessAt = min(by, MaxRelayDelay/2), now
	}
}

// relayDelay returns how long the direct link must be silent, while a third member could relay,
// before the route switches to relays.
func (p *Peer) relayDelay() time.Duration {
	if !p.everLinked {
		return StartupRelayDelay
	}
	return min(RelayDelay+2*p.lateness+queueFactor*p.queueDelay, MaxRelayDelay)
}

// queueFactor is the multiple of the measured queueing delay that is added to timeouts.
const queueFactor = 4

// Advance switches to or from relays if the corresponding delay has elapsed. It returns the time by
// which it must be called again, or zero if no switch is pending.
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
	case p.relayable && !p.useRelay:
		next = min(max(p.relayableAt, p.ackedAt), p.relayableAt+MaxRelayDelay) + p.relayDelay()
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

// choose recomputes the route.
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

// nextDirect returns the first configured fabric after the given one that is up and is not a relay,
// or None.
func (p *Peer) nextDirect(fabric int) int {
	for i := fabric + 1; i < len(p.fabrics); i++ {
		if f := &p.fabrics[i]; p.up[i] && !f.Unlisted && !f.Relay {
			return i
		}
	}
	return None
}

// DirectRoute returns the most preferred configured fabric that is up and is not a relay, or None.
func (p *Peer) DirectRoute() int { return p.nextDirect(None) }

// RouteFor returns the fabric for a frame of size bytes. That is the current route if the frame
// fits, and otherwise the next fabric that is up and can carry it, or None.
func (p *Peer) RouteFor(size int) int {
	route := p.Route()
	if route == None || size <= p.fabrics[route].MaxFrame {
		return route
	}
	return p.firstThatFits(route+1, size)
}

// AnyRouteFor is like RouteFor, but falls back to any fabric that is up and can carry the frame,
// even if there is no current route.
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

// BulkRoute returns the fabric for a snapshot frame of size bytes. It prefers the stream to
// datagrams because the kernel keeps a stream flowing while the processes wait for CPU time.
// Datagrams stop after one socket buffer until the peer's process runs and acknowledges them.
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

// BulkLost records that the stream has lost a snapshot frame. See BulkBackoff.
func (p *Peer) BulkLost(now time.Duration) { p.bulkBackoffUntil = now + BulkBackoff }
