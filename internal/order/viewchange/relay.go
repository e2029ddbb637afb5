package viewchange

import (
	"cmp"
	"slices"

	"github.com/raftdv/dv/fabric"
)

// treeEdge means that traffic from the member origin is forwarded to the member to. Both are
// indexes into the sorted IDs of the configuration.
type treeEdge struct {
	origin int
	to     int
}

// forwardCache holds the results of Forwards and PartlyCut at one revision.
type forwardCache struct {
	revision  uint64
	list      []Forward
	partlyCut bool
}

// relayCache holds the results of Relays at one revision.
type relayCache struct {
	revision uint64
	lists    [][]fabric.MemberID // indexed like Core.configIDs
	valid    set                 // elements of lists that have been computed
}

// treeEdges returns the traffic that the member with index me must forward. hears[i] is the set of
// members from which member i receives directly according to its row, or empty if there is no row.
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
			if to == me || to == origin || hears[to].has(origin) {
				continue
			}
			if forwarderOf(to, hears, hops) == me {
				edges = append(edges, treeEdge{origin: origin, to: to})
			}
		}
	}
	return edges
}

// forwarderOf returns the member that forwards to the member to, or -1 if there is none.
func forwarderOf(to int, hears []set, hops []int) int {
	best := -1
	for k := range hears {
		if k == to || !hears[to].has(k) || hops[k] < 0 {
			continue
		}
		if best < 0 || hops[k] < hops[best] {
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

	// Search breadth first. Each round adds the members that hear one from an earlier round.
	reached := set(1) << origin
	for hop := 1; ; hop++ {
		next := reached
		for i := range hears {
			if !reached.has(i) && hears[i]&reached != 0 {
				next |= 1 << i
				d[i] = hop
			}
		}
		if next == reached {
			return d
		}
		reached = next
	}
}

// Forwards returns the rows and frames that this member must forward, as pairs of origin and
// destination. Each member's traffic is forwarded along a shortest-path tree. The caller must not
// modify the result.
func (c *Core) Forwards() []Forward {
	c.updateForwards()
	return c.forwards.list
}

// updateForwards brings c.forwards up to the current revision.
func (c *Core) updateForwards() {
	if c.forwards.revision == c.revision {
		return
	}

	c.forwards = forwardCache{revision: c.revision}
	if me := c.configIndex(c.self.Member); me >= 0 {
		c.forwards.partlyCut = anyLinkMissing(c.links(me))
	}
	for _, e := range c.ownEdges() {
		c.forwards.list = append(c.forwards.list, Forward{Origin: c.configIDs[e.origin], To: c.configIDs[e.to]})
	}
}

// Forward means that traffic from Origin is forwarded to To.
type Forward struct {
	Origin fabric.MemberID
	To     fabric.MemberID
}

// Linked reports whether this member and id receive directly from each other. If id has published
// no row for the current view, it assumes that id receives from this member.
func (c *Core) Linked(id fabric.MemberID) bool {
	if !slices.Contains(c.hears, id) {
		return false
	}

	me := c.configIndex(c.self.Member)
	r := c.rowOf(id)
	return me < 0 || r == nil || r.hears.has(me)
}

// Relays returns the members through which the member to can be reached, closest to it first. Each
// is linked with this member and has a path to the destination that does not pass through this
// member. The caller must not modify the list.
func (c *Core) Relays(to fabric.MemberID) []fabric.MemberID {
	me := c.configIndex(c.self.Member)
	end := c.configIndex(to)
	if me < 0 || end < 0 || me == end {
		return nil
	}

	cache := &c.relays
	if cache.revision != c.revision || len(cache.lists) != len(c.configIDs) {
		*cache = relayCache{revision: c.revision, lists: make([][]fabric.MemberID, len(c.configIDs))}
	}
	if !cache.valid.has(end) {
		cache.lists[end] = c.findRelays(me, end)
		cache.valid |= 1 << end
	}
	return cache.lists[end]
}

// findRelays computes the result of Relays. me and end are indexes into configIDs.
func (c *Core) findRelays(me, end int) (relays []fabric.MemberID) {
	// Leave this member out of the graph, so that no path leads back through it.
	hears := make([]set, len(c.configIDs))
	for i, id := range c.configIDs {
		if r := c.rowOf(id); r != nil && i != me {
			hears[i] = c.neighbors(i, r) &^ (1 << me)
		}
	}

	// Drop a link only if an end that is heard directly denies it. The row of any other member may be
	// stale, and the relay that is asked to forward has more recent information.
	heard := c.mask(c.hears)
	links := slices.Clone(hears)
	for i := range links {
		for j := range links {
			if heard.has(j) && !hears[j].has(i) {
				links[i] &^= 1 << j
			}
		}
	}

	own := c.links(me)[me]
	hops := distances(end, links)
	for i, id := range c.configIDs {
		if i != end && own.has(i) && hops[i] > 0 {
			relays = append(relays, id)
		}
	}

	slices.SortStableFunc(relays, func(a, b fabric.MemberID) int {
		return cmp.Compare(hops[c.configIndex(a)], hops[c.configIndex(b)])
	})
	return relays
}

// PartlyCut reports whether there is a partial partition, in which two members that are otherwise
// connected do not hear each other. In that case every member must flood a row that changes the
// result of Forwards to all reachable members once, because trees built from older rows may not
// reach everyone.
func (c *Core) PartlyCut() bool {
	c.updateForwards()
	return c.forwards.partlyCut
}

// ownEdges returns the (origin, destination) pairs of members whose traffic this member must relay.
func (c *Core) ownEdges() []treeEdge {
	me := c.configIndex(c.self.Member)
	if me < 0 {
		return nil
	}
	return treeEdges(me, c.links(me))
}

// neighbors returns the other members that the member with index i hears, according to its row r.
func (c *Core) neighbors(i int, r *section) set {
	// A faulty peer can set bits that belong to no member.
	all := set(1)<<len(c.configIDs) - 1
	return r.hears & all &^ (1 << i)
}

// links returns, for each member, the set of members with which it has a link in both directions.
func (c *Core) links(me int) []set {
	hears := make([]set, len(c.configIDs))
	for i, id := range c.configIDs {
		if i == me {
			hears[i] = c.mask(c.hears) &^ (1 << me)
		} else if r := c.rowOf(id); r != nil {
			hears[i] = c.neighbors(i, r)
		}
	}

	// A one-way link is useless, because acks cannot return.
	for i := range hears {
		for j := range hears {
			if hears[i].has(j) && !hears[j].has(i) {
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
