package barrier

import (
	"cmp"
	"math/bits"
	"slices"

	"github.com/raftdv/dv/fabric"
)

// treeEdge means that traffic from the member origin is forwarded to the member to. Both are
// indexes into the sorted IDs of the configuration.
type treeEdge struct{ origin, to int }

// treeEdges returns the traffic that the member with index me must forward. hears[i] is the set of
// members from which member i receives directly according to the newest state that it has published
// (its row), or empty if there is no row.
//
// The traffic of each member j spreads along a tree. A member i that does not hear j directly
// receives j's rows and frames from the neighbor that is closest to j, with ties going to the
// lowest index. Once all members have the same rows, every member reachable from j receives its
// traffic exactly once, over a shortest path of at most n-2 relays. Until then traffic may be
// duplicated or lost, which row versions and sequence numbers reveal.
//
// The computation needs only the rows of the members on the path. Rows list neighbors instead of
// distances, because published distances would outlive the links that they were computed from.
func treeEdges(me int, hears []set) (edges []treeEdge) {
	n := len(hears)
	for origin := range n {
		if origin == me {
			continue
		}
		hops := distances(origin, hears)
		if hops[me] < 1 {
			continue // The origin's traffic does not reach this member.
		}
		for to := range n {
			if to != me && to != origin && !hears[to].has(origin) && forwarderOf(to, hears, hops) == me {
				edges = append(edges, treeEdge{origin, to})
			}
		}
	}
	return edges
}

// forwarderOf returns the member that forwards to the member to, or -1 if there is none.
func forwarderOf(to int, hears []set, hops []int) int {
	best := -1
	for k := range hears {
		if k != to && hears[to].has(k) && hops[k] >= 0 && (best < 0 || hops[k] < hops[best]) {
			best = k
		}
	}
	return best
}

// distances returns the number of hops from origin to each member, or -1 for unreachable members.
func distances(origin int, hears []set) []int {
	d := make([]int, len(hears))
	for i := range d {
		d[i] = -1
	}
	d[origin] = 0
	for reached := set(1) << origin; ; {
		next := reached
		for i := range hears {
			if !reached.has(i) && hears[i]&reached != 0 {
				next |= 1 << i
			}
		}
		if next == reached {
			return d
		}
		hop := 0
		for s := reached; s != 0; s &= s - 1 {
			hop = max(hop, d[bits.TrailingZeros64(uint64(s))])
		}
		for s := next &^ reached; s != 0; s &= s - 1 {
			d[bits.TrailingZeros64(uint64(s))] = hop + 1
		}
		reached = next
	}
}

// Forwards returns the state updates and frames that this member must forward, as pairs of origin
// and destination. Each member's traffic is forwarded along a shortest-path tree. The caller must
// not modify the result.
func (c *Core) Forwards() []Forward {
	if c.forwardsAt != c.revision {
		c.forwards, c.forwardsAt, c.partlyCut = nil, c.revision, false
		if me := c.configIndex(c.self.Member); me >= 0 {
			c.partlyCut = anyLinkMissing(c.links(me))
		}
		for _, r := range c.ownEdges() {
			c.forwards = append(c.forwards, Forward{c.configIDs[r.origin], c.configIDs[r.to]})
		}
	}
	return c.forwards
}

// Forward means that traffic from Origin is forwarded to To.
type Forward struct{ Origin, To fabric.MemberID }

// Linked reports whether this member and id receive directly from each other. If id has published
// no state for the current view, it assumes that id receives from this member.
func (c *Core) Linked(id fabric.MemberID) bool {
	if !slices.Contains(c.hears, id) {
		return false
	}
	me, r := c.configIndex(c.self.Member), c.rowOf(id)
	return me < 0 || r == nil || r.hears.has(me)
}

// Relays returns the members through which the member to can be reached, closest to it first. Each
// is linked with this member and has a path to the destination that does not pass through this
// member. The caller must not modify the list.
//
// The published state of a member that is not heard directly may be stale, so it cannot contradict
// what other members report about their links with it. The relay that is asked to forward has more
// recent information.
func (c *Core) Relays(to fabric.MemberID) []fabric.MemberID {
	me, end := c.configIndex(c.self.Member), c.configIndex(to)
	if me < 0 || end < 0 || me == end {
		return nil
	}
	if c.relaysAt != c.revision || len(c.relayCache) != len(c.configIDs) {
		c.relayCache, c.relaysAt, c.relaysCached = make([][]fabric.MemberID, len(c.configIDs)), c.revision, 0
	}
	if !c.relaysCached.has(end) {
		c.relayCache[end], c.relaysCached = c.findRelays(me, end), c.relaysCached|1<<end
	}
	return c.relayCache[end]
}

func (c *Core) findRelays(me, end int) (relays []fabric.MemberID) {
	own := c.links(me)[me]
	heard := c.mask(c.hears)
	hears := make([]set, len(c.configIDs))
	for i, id := range c.configIDs {
		if r := c.rowOf(id); r != nil && i != me {
			hears[i] = r.hears & (1<<len(c.configIDs) - 1) &^ (1<<i | 1<<me)
		}
	}
	links := slices.Clone(hears)
	for i := range links {
		for j := range links {
			if heard.has(j) && !hears[j].has(i) {
				links[i] &^= 1 << j
			}
		}
	}
	hops := distances(end, links)
	for i, id := range c.configIDs {
		if i != end && own.has(i) && hops[i] > 0 {
			relays = append(relays, id)
		}
	}
	slices.SortStableFunc(relays, func(a, b fabric.MemberID) int { return cmp.Compare(hops[c.configIndex(a)], hops[c.configIndex(b)]) })
	return relays
}

// PartlyCut reports whether there is a partial partition, in which two members that are otherwise
// connected do not hear each other. In that case every member must flood a state update that
// changes the result of Forwards to all reachable members once, because trees built from older
// state may not reach everyone.
func (c *Core) PartlyCut() bool {
	c.Forwards()
	return c.partlyCut
}

// ownEdges returns the (origin, destination) pairs of members whose traffic this member must relay.
func (c *Core) ownEdges() []treeEdge {
	me := c.configIndex(c.self.Member)
	if me < 0 {
		return nil
	}
	return treeEdges(me, c.links(me))
}

// links returns, for each member, the set of members with which it has a link in both directions.
func (c *Core) links(me int) []set {
	hears := make([]set, len(c.configIDs))
	for i, id := range c.configIDs {
		if i == me {
			hears[i] = c.mask(c.hears) &^ (1 << me)
		} else if r := c.rowOf(id); r != nil {
			hears[i] = r.hears & (1<<len(c.configIDs) - 1) &^ (1 << i)
		}
	}
	for i := range hears {
		for j := range hears {
			if hears[i].has(j) && !hears[j].has(i) { // A one-way link is useless because acks cannot return.
				hears[i] &^= 1 << j
			}
		}
	}
	return hears
}

// anyLinkMissing reports whether two members that each have some link are not linked with each
// other.
func anyLinkMissing(hears []set) bool {
	heard := set(0)
	for _, h := range hears {
		heard |= h
	}
	for i, h := range hears {
		if heard.has(i) && (h|1<<i)&heard != heard {
			return true
		}
	}
	return false
}
