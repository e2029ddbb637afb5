package health

import (
	"math/bits"

	"github.com/raftdv/dv/fabric"
)

// maxSearched bounds the number of working voters whose subsets are searched. Further ones count as
// failed, which can only lower a result.
const maxSearched = 16

// A Topology describes the voters that work, and the direct links between them.
type Topology struct {
	// Voters is the number of all voters, and Working lists those that are known to work.
	Voters  int
	Working []fabric.MemberID
	Leader  fabric.MemberID
	// Linked reports whether two members are known to hear each other without a relay. A relayed link does
	// not count, because the relay may be the member that fails.
	Linked func(a, b fabric.MemberID) bool
}

// Tolerates returns the largest n for which a quorum remains after any n voters have failed. It returns
// false if there is no quorum now.
//
// A quorum is a majority of the voters in which each is linked with all others, or the leader with all
// others. It is not enough that a follower is linked with all others: their logs may be newer than its
// own, and then nobody can win an election.
func (t Topology) Tolerates() (n int, ok bool) {
	t.Working = t.Working[:min(len(t.Working), maxSearched)]
	neighbors := t.neighbors()

	// Bit i of a set stands for Working[i], so the subsets of a set are visited before the set itself.
	hasQuorum := make([]bool, 1<<len(t.Working))
	largestWithout := 0
	for set := range uint(len(hasQuorum)) {
		hasQuorum[set] = t.isQuorum(set, neighbors)
		for i := range t.Working {
			hasQuorum[set] = hasQuorum[set] || hasQuorum[set&^(1<<i)]
		}
		if !hasQuorum[set] {
			largestWithout = max(largestWithout, bits.OnesCount(set))
		}
	}

	n = len(t.Working) - largestWithout - 1
	return max(n, 0), n >= 0
}

// neighbors returns, for each working voter, the set of itself and those with which it is linked.
func (t Topology) neighbors() []uint {
	sets := make([]uint, len(t.Working))
	for i, a := range t.Working {
		for j, b := range t.Working {
			if a == b || t.Linked(a, b) {
				sets[i] |= 1 << j
			}
		}
	}
	return sets
}

func (t Topology) isQuorum(set uint, neighbors []uint) bool {
	if bits.OnesCount(set) <= t.Voters/2 {
		return false
	}

	complete := true
	for i, id := range t.Working {
		if set&(1<<i) == 0 {
			continue
		}

		linkedWithAll := set&^neighbors[i] == 0
		if linkedWithAll && id == t.Leader {
			return true
		}
		complete = complete && linkedWithAll
	}
	return complete
}
