package election

import "time"

// This file tells the operator which peer keeps causing elections. No decision depends on it.

const (
	// reportInterval is the least time between two events about the conduct of one peer.
	reportInterval = time.Minute
	// reportMemory is how long PeerState shows the latest report.
	reportMemory = 10 * time.Minute
	// A peer is reported when it has asked for maxTransferRequests transfers without pausing for a
	// reportInterval. A correct raft forwards its own member's request if it has just lost the leadership.
	maxTransferRequests = 5
)

// conduct holds what this member has reported about a peer, or may yet report.
type conduct struct {
	reason     string // of the latest EventDisruptive
	reportedAt time.Duration

	transferRequests int
	requestedAt      time.Duration // when the latest of them was counted
}

// reportDisruptive emits EventDisruptive, unless the peer has just been reported.
func (g *disruptionGuard) reportDisruptive(p *peer, reason string) {
	if g.within(reportInterval, p.conduct.reportedAt) {
		return
	}

	p.conduct.reason = reason
	p.conduct.reportedAt = g.now
	g.event(Event{Kind: EventDisruptive, Member: p.id, Term: g.raft.term, Reason: reason})
}

// reportIfExhausted reports a peer that is about to end another term, or tries to, beyond its allowance.
func (g *disruptionGuard) reportIfExhausted(p *peer) {
	if g.budget.charges(p) >= allowance {
		g.reportDisruptive(p, ReasonTerms)
	}
}

// noteTransferRequest counts a peer's request for a transfer. Requests within one Config.Backoff count once.
func (g *disruptionGuard) noteTransferRequest(p *peer) {
	c := &p.conduct
	if g.within(g.cfg.Backoff, c.requestedAt) {
		return
	}
	if !g.within(reportInterval, c.requestedAt) {
		c.transferRequests = 0
	}

	c.transferRequests++
	c.requestedAt = g.now
	if c.transferRequests >= maxTransferRequests {
		g.reportDisruptive(p, ReasonTransfers)
	}
}
