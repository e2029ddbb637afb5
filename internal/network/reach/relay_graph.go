package reach

import "slices"

// A graph records which members hear which others without a relay. Members are identified by
// their index, which must be below 64: bit j of element i is set if member i hears member j.
type graph []uint64

func (g graph) hears(i, j int) bool { return g[i]>>j&1 != 0 }

// linked reports whether members i and j hear each other. A link that works in only one direction
// is useless, because acks cannot return over it.
func (g graph) linked(i, j int) bool { return g.hears(i, j) && g.hears(j, i) }

// relays returns the members that can forward frames from self to target. These are the members
// that are linked with self and from which a path leads to target without passing through self.
// Members that are closer to target come first.
//
// If self does not hear a member, its copy of that member's list of links may be stale, so relays
// trusts what the other members report about their links with it. Otherwise two members that were
// cut off from each other before they exchanged their first lists would never find a relay.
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
			stale := !g.hears(self, j)
			for i := range g {
				linked := g.hears(i, j) && (stale || g.hears(j, i))
				if linked && seen>>i&1 == 0 {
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
