package simulate

import (
	"fmt"
	"time"

	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/placement"
)

// This file gives the members what leader placement needs: priorities, round-trip times, and notice of the
// transfers that are requested.

// sampleEvery is the interval at which a member measures its links.
const sampleEvery = 250 * time.Millisecond

// hasRandomPriorities reports whether Run gives the members of a seed different priorities.
func hasRandomPriorities(seed uint64) bool { return seed%3 == 2 }

// randomPriorities returns a function for Config.priority. It uses few values, so that members often tie.
func randomPriorities(seed uint64) func(rank int) int {
	return func(rank int) int { return 50 * (stream(seed, streamPriorities+uint64(rank)).IntN(5) - 2) }
}

// CheckPriorities returns an error unless the list is empty, or holds a valid leader priority for each member.
func CheckPriorities(priorities []int, members int) error {
	if n := len(priorities); n != 0 && n != members {
		return fmt.Errorf("%d priorities for %d members: list one for each member", n, members)
	}
	for _, p := range priorities {
		if err := placement.CheckPriority("priority", p); err != nil {
			return err
		}
	}
	return nil
}

// priority returns the member's preference as the leader.
func (m *member) priority() int {
	if of := m.c.cfg.priority; of != nil {
		return of(m.rank)
	}
	return m.c.cfg.LeaderPriority
}

// setLink changes the behavior of the link from one member to another.
func (c *cluster) setLink(from, to *member, f sim.Faults) error {
	c.links[[2]*member{from, to}] = f
	return c.net.SetLink(from.id, to.id, f)
}

// roundTrip returns the least round-trip time of the direct link between two members, and the mean of its jitter.
// ok is false if that link carries no round trips at present.
func (c *cluster) roundTrip(a, b *member) (delay, jitter time.Duration, ok bool) {
	for _, link := range [][2]*member{{a, b}, {b, a}} {
		if c.cut[link] > 0 || !link[0].running() {
			return 0, 0, false
		}

		f, isSet := c.links[link]
		if !isSet {
			f = c.base
		}
		delay += f.Delay
		jitter += f.Jitter
	}
	return delay, jitter, true
}

// sampleLinks periodically passes the round-trip time of each working link to the engine.
func (n *node) sampleLinks() {
	n.sim.After(sampleEvery, n.sampleLinks)

	for _, peer := range n.c.members {
		delay, jitter, ok := n.c.roundTrip(n.m, peer)
		if !ok || peer == n.m {
			continue
		}

		// Smoothing keeps the jitter within half of its mean.
		rtt := delay + time.Duration(float64(jitter)*(0.5+n.c.sampleRNG.Float64()))
		rtt = time.Duration(float64(rtt) * n.m.pace())
		n.features.Placement.Sample(n.instant(), peer.id, rtt)
		if arbiter := n.eng.Arbiter(); arbiter != nil {
			arbiter.LinkSampled(n.m.clock(), peer.id, rtt)
		}
	}
}

// requestTransfer asks the node's raft for a transfer of leadership, as etcd-dv does for move-leader if byOperator
// is set, and otherwise at a shutdown.
func (n *node) requestTransfer(to *member, byOperator bool) {
	n.features.Transfers.BeginRequest(n.instant(), to.id, byOperator)
	n.take()

	n.c.checks.bestLeader.requested(n, to, byOperator)
	n.release()
	n.rn.TransferLeader(uint64(to.id))
	n.features.Transfers.EndRequest(n.instant())
	n.settle()
}

// awaitMove gives a transfer for placement that has just begun its election timeout. A healthy cluster can begin one
// at any time, and has no leader for a moment.
func (c *cluster) awaitMove() {
	if begun := c.checks.moveBound.begun; len(begun) > 0 {
		if left := begun[len(begun)-1] + c.cfg.electionTimeout() - c.net.Now(); left > 0 {
			c.net.Advance(left)
		}
	}
}

// moved records that the node's engine has begun a transfer for placement.
func (n *node) moved(m *engine.Move) {
	n.c.trace("%s (priority %d, %v from a majority) hands over to %s (priority %d, %v)",
		n.m.id, m.Own.Priority, m.Own.Distance, m.To, m.Successor.Priority, m.Successor.Distance)
	n.c.report.PlacementTransfers++
	n.c.checks.moved(n)
}
