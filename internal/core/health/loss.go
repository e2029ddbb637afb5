package health

import (
	"time"

	"github.com/raftdv/dv/fabric"
)

// HeavyLoss is the share of lost packets from which a quorum cannot rely on a link. Over such a link,
// writes and elections take seconds, and from about 30% on they time out.
const HeavyLoss = 0.2

const (
	// lossWindow is the time constant with which a link forgets its packets.
	lossWindow = 2 * time.Second
	// Heavy loss stalls a link, and then few packets are resolved. A lossy link therefore forgets its last
	// minSample packets only with the time constant stalledWindow, unless newer ones replace them.
	minSample     = 50
	stalledWindow = 20 * time.Second
	// A link is lossy if it has lost at least minLosses of its recent packets, and lossyShare of them.
	// From half that share on, the members publish their rows often, so that idle links are measured too.
	minLosses  = 3
	lossyShare = 0.04
	// lossyAfter is how long a member must be the likely source of the loss. By then its other links have
	// been measured.
	lossyAfter = 1500 * time.Millisecond
)

// Link counts the packets that were sent to a peer, as fabric.LinkStats does.
type Link struct {
	Peer     fabric.MemberID
	Resolved uint64
	Lost     uint64
}

// A lossWatch estimates the share of the packets to one peer that are lost.
type lossWatch struct {
	last Link
	// trustedAt is when the packets that an outage has lost will have been counted.
	trustedAt time.Duration
	// resolved and lost are sums that decay.
	resolved float64
	lost     float64
	// proven is set if the link was lossy when the peer was last heard, which was at heardAt. An outage
	// cannot explain that loss.
	proven  bool
	heardAt time.Duration
}

// observePeer takes the time at which the peer was last heard, and whether it has been silent for too long.
// The packets that are lost around a silence are put down to an outage, unless the link was lossy before.
func (w *lossWatch) observePeer(now, heardAt time.Duration, isHeard bool) {
	if heardAt != w.heardAt {
		w.heardAt = heardAt
		w.proven = w.lossy()
	}

	if !isHeard && !w.proven {
		w.resolved = 0
		w.lost = 0
		w.trustedAt = now + settleAfter
	}
}

// count adds the packets since the previous call. trusted is false if they say nothing about loss.
func (w *lossWatch) count(l Link, trusted bool) {
	// The counters start again if the peer is removed and added.
	if trusted && l.Resolved >= w.last.Resolved && l.Lost >= w.last.Lost {
		w.resolved += float64(l.Resolved - w.last.Resolved)
		w.lost += float64(l.Lost - w.last.Lost)
	}
	w.last = l
}

func (w *lossWatch) decay(step time.Duration) {
	window := lossWindow
	if w.proven && w.resolved < minSample {
		window = stalledWindow
	}

	kept := 1 - step.Seconds()/window.Seconds()
	w.resolved *= kept
	w.lost *= kept
}

func (w *lossWatch) share() float64 { return min(w.lost/max(w.resolved, 1), 1) }

func (w *lossWatch) lossy() bool { return w.lost >= minLosses && w.share() >= lossyShare }

func (w *lossWatch) doubtful() bool { return w.share() >= lossyShare/2 }

// loss returns the share of packets that the link between this member and p loses, or 0 if the link is
// not lossy. Only the sender notices a loss, so the peer's account covers the other direction.
//
// This member's own measurement takes precedence. If each end reported the higher of the two figures, they
// would repeat each other's for as long as the link is lossy.
func (m *Monitor) loss(p *peer) (share float64) {
	switch {
	case !m.hears(p):
		return 0
	case p.loss.lossy():
		return p.loss.share()
	case !m.isMeasured(p) || p.report.sendsLossily != m.cfg.Self:
		return 0
	case p.report.LossyPeer != m.cfg.Self:
		// The peer's figure is that of another link.
		return lossyShare
	}
	return p.report.Loss
}

// observeLoss updates the links and their part of the report r. It returns true if this member is the
// likely source of some loss, which is the end of a lossy link that has no fewer of them than the other.
func (m *Monitor) observeLoss(links []Link, r *report) (isSource bool) {
	for _, l := range links {
		if p := m.peer(l.Peer); p != nil {
			p.loss.count(l, m.hears(p) && m.clock.now >= p.loss.trustedAt)
		}
	}

	var worstSent float64
	for _, p := range m.peers {
		p.loss.observePeer(m.clock.now, p.heardAt, m.hears(p))
		p.loss.decay(m.clock.step)
		r.doubtsLinks = r.doubtsLinks || (m.hears(p) && p.loss.doubtful())

		share := m.loss(p)
		if share == 0 {
			continue
		}
		r.lossyLinks++
		if share > r.Loss {
			r.Loss = share
			r.LossyPeer = p.id
		}
		if p.loss.lossy() && p.loss.share() > worstSent {
			worstSent = p.loss.share()
			r.sendsLossily = p.id
		}
	}

	for _, p := range m.peers {
		explained := m.isMeasured(p) && p.report.lossyLinks > r.lossyLinks
		isSource = isSource || (m.loss(p) > 0 && !explained)
	}
	return isSource
}
