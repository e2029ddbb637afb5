package reach

import (
	"math/bits"
	"slices"
)

// A graph records which members hear which others without a relay. Members are identified by
// their index, which must be below 64: bit j of element i is set if member i hears member j.
type graph []uint64

func (g graph) hears(i, j int) bool { return g[i]>>j&1 != 0 }

// linked reports whether members i and j hear each other. A link that works in only one direction
// is useless, because acks cannot return over it.
func (g graph) linked(i, j int) bool { return g.hears(i, j) && g.hears(j, i) }

// forwards reports whether self believes that member i can forward frames to member j.
//
// If self does not hear j, its copy of j's list of links may be stale, so it trusts what i reports.
// Otherwise two members that were cut off from each other before they exchanged their first lists
// would never find a relay.
func (g graph) forwards(self, i, j int) bool {
	return g.hears(i, j) && (!g.hears(self, j) || g.hears(j, i))
}

// reachable returns the set of the members that are linked with self or have relays. It takes a single
// search, because it is needed for every change of the graph, and a large group that starts has many.
func (g graph) reachable(self int) (set uint64) {
	for i := range g {
		if i != self && g.linked(self, i) {
			set |= 1 << i
		}
	}

	for unsearched := set; unsearched != 0; {
		i := bits.TrailingZeros64(unsearched)
		unsearched &^= 1 << i
		for j := range g {
			if j != self && set>>j&1 == 0 && g.forwards(self, i, j) {
				set |= 1 << j
				unsearched |= 1 << j
			}
		}
	}
	return set
}

// relays returns the members that can forward frames from self to target. These are the members
// that are linked with self and from which a path leads to target without passing through self.
// Members that are closer to target come first.
func (g graph) relays(self, target int) (relays []int) {
	if self == target {
		return nil
	}

	// Search breadth-first from target. Marking self as seen keeps paths from passing through it.
	seen := uint64(1)<<self | 1<<target
	frontier := []int{target}
	for len(frontier) > 0 {
		var next []int
		for _, j := range frontier {
			for i := range g {
				if seen>>i&1 == 0 && g.forwards(self, i, j) {
					seen |= 1 << i
					next = append(next, i)
				}
			}
		}

		slices.Sort(next)
		for _, i := range next {
			if g.linked(self, i) {
				relays = append(relays, i)
			}
		}
		frontier = next
	}
	return relays
}
