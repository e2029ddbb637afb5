package health

import (
	"time"

	"github.com/raftdv/dv/fabric"
)

const (
	// lossWindow is the time constant with which a link forgets its packets.
	lossWindow = 2 * time.Second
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
	kept := 1 - step.Seconds()/lossWindow.Seconds()
	w.resolved *= kept
	w.lost *= kept
}

func (w *lossWatch) share() float64 { return min(w.lost/max(w.resolved, 1), 1) }

func (w *lossWatch) lossy() bool { return w.lost >= minLosses && w.share() >= lossyShare }

func (w *lossWatch) doubtful() bool { return w.share() >= lossyShare/2 }

// loss returns the share of packets that the link between this member and p loses, or 0 if the link is
// not lossy. Only the sender notices a loss, so the peer's account covers the other direction.
func (m *Monitor) loss(p *peer) (share float64) {
	if !m.hears(p) {
		return 0
	}
	if p.loss.lossy() {
		share = p.loss.share()
	}
	if m.isMeasured(p) && p.report.sendsLossily == m.cfg.Self {
		share = max(share, p.report.Loss)
	}
	return share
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
		if !m.hears(p) {
			p.loss = lossWatch{last: p.loss.last, trustedAt: m.clock.now + settleAfter}
		}
		p.loss.decay(m.clock.step)
		r.doubtsLinks = r.doubtsLinks || p.loss.doubtful()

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
