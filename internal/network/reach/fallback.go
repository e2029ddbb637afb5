package reach

import "time"

// None is the fabric index that means that there is no route.
const None = -1

const (
	// minRelayDelay is how long the direct link to a peer must be silent before traffic is relayed. A
	// third member must receive from both sides during that time. This distinguishes a failed link
	// from a stalled machine, which loses all its links at once.
	minRelayDelay = 40 * time.Millisecond
	// StartupRelayDelay is the wait before relaying to a peer whose incarnation has never been
	// linked with this member. It is long because members start, and their links come up, at
	// different times.
	StartupRelayDelay = time.Second
	// settleTime is how long two members must hear each other before they stop using relays.
	settleTime = 200 * time.Millisecond
	// maxRelayDelay limits how far a slow link can extend minRelayDelay.
	maxRelayDelay = 2 * time.Second
	// latenessHalfLife is the interval at which Peer.lateness, the extra delay that is tolerated on
	// a link that has proved slow, is halved.
	latenessHalfLife = 30 * time.Second
	// bulkBackoff is how long snapshots are sent as datagrams after the TCP stream has lost a
	// snapshot frame. A path that passes small segments but drops large ones would otherwise look
	// healthy.
	bulkBackoff = time.Minute
)

// Fabric describes the properties of a fabric that affect routing.
type Fabric struct {
	// Unlisted marks a fabric that is not in the configured list of fabrics. It is used only for
	// frames that no other fabric can carry.
	Unlisted bool
	// Relay marks a fabric that sends through other members.
	Relay bool
	// Stream marks the fabric that sends over the control stream.
	Stream bool
	// Datagrams marks a fabric that sends frames as datagrams.
	Datagrams bool
	// LargeBuffer marks a fabric for datagrams whose socket buffer holds megabytes.
	LargeBuffer bool
	// MaxFrame is the maximum frame size in bytes.
	MaxFrame int
}

// Peer holds the routing state for one peer. Fabrics are identified by their index in
// Config.Ports. All times must come from the same monotonic clock. The zero value has no fabrics.
// A Peer is not safe for concurrent use.
type Peer struct {
	fabrics      []Fabric
	up           []bool // indexed like fabrics
	routePlusOne int    // current route plus 1, so that the zero value means None; a route is up and not Unlisted
	useRelay     bool   // a relay is wanted; the route follows only once a relay fabric is up
	silent       bool   // no fabric may be the route; see silent_peer.go
	trial        trial

	// Connectivity as last reported to SetConnectivity, and the history of the link. direct and
	// relayable are never both true, and lateness is at most maxRelayDelay/latenessFactor.
	known        bool          // SetConnectivity has been called
	direct       bool          // the two members hear each other
	relayable    bool          // they do not, but other members can relay
	directAt     time.Duration // when direct last changed
	relayableAt  time.Duration // when relayable last changed
	everLinked   bool          // the peer's current incarnation has been linked with this member
	linkWentDown bool          // a direct link has gone down since relaying became possible
	firstAckAt   time.Duration // time of the first ack since relaying became possible, or zero
	lateness     time.Duration // longest silence of the peer that turned out to be a delay and not a link failure
	latenessAt   time.Duration // when lateness was last set or halved

	ackedAt          time.Duration // when the link last worked in both directions
	heardAt          time.Duration // when a row last arrived without a relay
	ownDelay         time.Duration // how late this member's own heartbeats have recently been
	minRTT           time.Duration // shortest round-trip time observed
	queueDelay       time.Duration // latest round-trip time minus minRTT
	loadDelay        time.Duration // the latest Activity.LoadDelay
	bulkBackoffUntil time.Duration // until then, snapshots use the same fabric as other messages
	streamBacksOff   bool          // they do so as well while this is set; see Activity
}

// newPeer returns a Peer whose fabrics are all down. fabrics is in order of preference.
func newPeer(fabrics []Fabric) Peer {
	return Peer{fabrics: fabrics, up: make([]bool, len(fabrics))}
}

// Route returns the fabric for ordinary messages, or None.
func (p *Peer) Route() int { return p.routePlusOne - 1 }

// QueueDelay returns by how much the route's latest round-trip time exceeds the shortest one.
func (p *Peer) QueueDelay() time.Duration { return p.queueDelay }

// RTT returns the route's latest round-trip time, or 0 if it is unknown.
func (p *Peer) RTT() time.Duration { return p.minRTT + p.queueDelay }

// needsRelay reports whether the peer should be reached through relays.
func (p *Peer) needsRelay() bool { return p.useRelay }

// isUp reports whether the given fabric has a link to the peer.
func (p *Peer) isUp(fabric int) bool { return p.up[fabric] }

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

// setLink records that a fabric's link to the peer went up or down, and updates the route.
func (p *Peer) setLink(now time.Duration, fabric int, up bool) {
	if p.up[fabric] && !up && !p.fabrics[fabric].Relay {
		p.linkWentDown = true
	}
	p.up[fabric] = up
	p.choose(now)
}

// restarted records that the peer has a new incarnation, which has not been linked with this member
// yet.
func (p *Peer) restarted() {
	p.everLinked = false
	p.heardAt = 0
}

// EverLinked reports whether the peer's current incarnation has ever been linked with this member.
func (p *Peer) EverLinked() bool { return p.everLinked }

// SetConnectivity records the connectivity that the members report. direct is true if this member
// and the peer hear each other. relayable is true if they do not, but a third member hears both.
// The route changes at a later call to Router.Advance.
func (p *Peer) SetConnectivity(now time.Duration, direct, relayable bool) {
	if !p.known || p.direct != direct {
		p.directAt = now
	}
	if !p.known || p.relayable != relayable {
		// On a slow link, rows wait behind large frames, so the peer seems to fall silent again and
		// again. With a fixed delay, relays would open and close several times a second, each change
		// of route could lose the frames in flight, and a follower might never catch up. So remember
		// a silence that was a false alarm: after one of 300ms, the next must last 640ms.
		recovered := p.relayable && direct
		if silence := now - p.relayableAt; recovered && p.wasOnlyLate(silence) {
			p.recordLateness(now, silence)
		}

		p.relayableAt = now
		p.linkWentDown = false
		p.firstAckAt = 0
	}

	p.known = true
	p.direct = direct
	p.relayable = relayable
	p.updateLinked()
}

// heard records that a row of the peer has arrived without a relay.
func (p *Peer) heard(now time.Duration) {
	p.heardAt = now
	p.updateLinked()
}

// updateLinked records that the link has worked in both directions. It seems direct as soon as the peer has
// dialed, but carries the peer's rows only after this member's own dial.
func (p *Peer) updateLinked() {
	if p.direct && p.heardAt != 0 {
		p.everLinked = true
	}
}

// wasOnlyLate reports whether the link kept working during the silence that has just ended.
func (p *Peer) wasOnlyLate(silence time.Duration) bool {
	// An ack near the end proves nothing, because a link that was cut also delivers one when it heals.
	// If a cut of 300ms with an ack at 290ms counted as lateness, a flapping link would get a longer
	// delay, and its next cut of that length would not be relayed at all.
	ackedEarly := p.firstAckAt != 0 && p.firstAckAt-p.relayableAt < silence/2
	return ackedEarly && !p.linkWentDown
}

// acked records when the peer last acknowledged a frame sent over a direct fabric. Acks show that
// the link is slow instead of broken, so they postpone the use of relays. They postpone it by at
// most maxRelayDelay, because the two members may have no usable fabric in common.
func (p *Peer) acked(at time.Duration) {
	p.ackedAt = max(p.ackedAt, at)
	if p.relayable && p.firstAckAt == 0 && at > p.relayableAt {
		p.firstAckAt = at
	}
}

func (p *Peer) recordLateness(now, by time.Duration) {
	if by >= p.lateness {
		p.lateness = min(by, maxRelayDelay/latenessFactor)
		p.latenessAt = now
	}
}

func (p *Peer) decayLateness(now time.Duration) {
	for p.lateness > 0 && now-p.latenessAt >= latenessHalfLife {
		p.lateness /= 2
		p.latenessAt += latenessHalfLife
		if p.lateness < minRelayDelay {
			p.lateness = 0
		}
	}
}

// relayDelay returns how long the direct link must be silent, while a third member could relay,
// before the route switches to relays.
func (p *Peer) relayDelay() time.Duration {
	delay := minRelayDelay + latenessFactor*p.lateness + queueFactor*p.queueDelay
	if !p.everLinked {
		delay = StartupRelayDelay
	}

	// A member that is short of CPU reads its peers' rows late, and peers on the same host send them late.
	delay += queueFactor * p.ownDelay
	return min(max(delay, p.loadDelay), maxRelayDelay)
}

// workedAt returns when the direct link last gave this member a reason to do without a relay.
func (p *Peer) workedAt() time.Duration {
	// While the peer's rows arrive, however late, only the other direction can be cut. The peer is the better
	// judge of that, and opens a relay connection if it needs one.
	if peerAsked := p.Reachable(true); peerAsked {
		return p.ackedAt
	}
	return max(p.ackedAt, p.heardAt)
}

// latenessFactor is the multiple of Peer.lateness that is added to minRelayDelay.
const latenessFactor = 2

// queueFactor is the multiple of the measured queueing delay that is added to timeouts.
const queueFactor = 4

// advance switches to or from relays if the corresponding delay has elapsed. It returns the time by
// which it must be called again, or zero if no switch is pending.
func (p *Peer) advance(now time.Duration) (next time.Duration) {
	p.decayLateness(now)
	if p.useRelay {
		p.choose(now) // The direct link may have failed again before the relay was used.
	}

	switch {
	case p.direct && p.useRelay:
		// Leaving the relay is not urgent, since it works. Waiting keeps a link that returns only for
		// a moment from drawing the traffic into its next outage.
		next = p.directAt + settleTime
	case p.relayable && !p.useRelay:
		// Each ack restarts the wait, but only for so long. See acked.
		silentSince := min(max(p.relayableAt, p.workedAt()), p.relayableAt+maxRelayDelay)
		next = silentSince + p.relayDelay()
	default:
		// Either the choice suits the connectivity, or there is no path to the peer at all. In that
		// case the peer has probably stalled or crashed, and no switch would help.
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
	// A busy peer accepts a relay connection only when it runs again, and is then heard directly too.
	relayed := p.Route() != None && p.fabrics[p.Route()].Relay
	preferRelay := p.useRelay && (relayed || !p.direct)

	route := None
	for i, f := range p.fabrics {
		if !p.up[i] || f.Unlisted || p.silent {
			continue
		}

		// A relay that is needed wins even over a fabric that is up. The link table shows a cut after
		// a few missed rows, whereas a port reports its link as up until its idle timeout, for seconds.
		if route == None || (preferRelay && f.Relay) {
			route = i
		}
	}

	if route != None && !p.fabrics[route].Relay {
		route = p.trial.prefer(now, route, p.nextDirect(route))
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

// directRoute returns the most preferred configured fabric that is up and is not a relay, or None.
func (p *Peer) directRoute() int { return p.nextDirect(None) }

// RouteFor returns the fabric for a frame of size bytes. That is the current route if the frame
// fits, and otherwise the next fabric that is up and can carry it, or None.
func (p *Peer) RouteFor(size int) int {
	route := p.Route()
	if route == None || size <= p.fabrics[route].MaxFrame {
		return route
	}
	return p.firstThatFits(route+1, size)
}

// anyRouteFor is like RouteFor, but falls back to any fabric that is up and can carry the frame,
// even if there is no current route.
func (p *Peer) anyRouteFor(size int) int {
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

// bulkRoute returns the fabric for a snapshot frame of size bytes. It prefers the stream to
// datagrams because the kernel keeps a stream flowing while the processes wait for CPU time.
// Datagrams stop after one socket buffer until the peer's process runs and acknowledges them.
func (p *Peer) bulkRoute(now time.Duration, size int) int {
	i := p.RouteFor(size)
	avoidStream := p.streamBacksOff || now < p.bulkBackoffUntil
	if i == None || !p.fabrics[i].Datagrams || avoidStream {
		return i
	}

	for s, f := range p.fabrics {
		usable := p.up[s] && !f.Unlisted
		if f.Stream && usable && size <= f.MaxFrame {
			return s
		}
	}
	return i
}

// bulkLost records that the stream has lost a snapshot frame. See bulkBackoff.
func (p *Peer) bulkLost(now time.Duration) {
	p.bulkBackoffUntil = now + bulkBackoff
}
