package failover

import (
	"slices"
	"time"

	"github.com/raftdv/dv/integration/netns"
)

// A Scenario describes a network partition.
type Scenario struct {
	Name string
	// What describes the links that are cut.
	What    string
	Members int
	// steps returns the schedule of cuts, given the indexes of the initial leader and of the other
	// members.
	steps func(leader int, rest []int, duration time.Duration) []step
}

func (s Scenario) String() string { return s.Name }

// A step is one stage of a partition scenario. It lists all links that are cut from the given time
// until the next stage.
type step struct {
	at  time.Duration
	cut []netns.Link
}

const (
	// These timings belong to partition scenarios in which only one member, the hub, stays
	// connected to the others. lagFirst is how long the hub of the scenario "constrained" falls
	// behind before the other links are cut. turnEvery is how long each member is the hub in
	// "rotating-hub". flapEvery is how long a flapping link stays up or down.
	lagFirst  = time.Second
	turnEvery = 2 * time.Second
	flapEvery = 300 * time.Millisecond
)

// always returns a schedule that cuts the given links for the whole scenario.
func always(cut ...[]netns.Link) []step { return []step{{0, slices.Concat(cut...)}} }

// starOf returns the links to cut so that each of n members stays connected only to the member with
// index hub.
func starOf(hub, n int) (cut []netns.Link) {
	for i := range n {
		for j := range i {
			if i != hub && j != hub {
				cut = append(cut, netns.Both(i, j)...)
			}
		}
	}
	return cut
}

// chainOf returns the links to cut so that members are connected only to their neighbors in list.
func chainOf(list []int) (cut []netns.Link) {
	for i := range list {
		for j := range i {
			if i-j > 1 {
				cut = append(cut, netns.Both(list[i], list[j])...)
			}
		}
	}
	return cut
}

// Scenarios returns all partition scenarios in the order in which they are reported. They come from
// Ng et al., Omni-Paxos, EuroSys'23 (quorum-loss, constrained, chained) and Alfatafta et al.,
// Toward a Generic Fault Tolerance Technique for Partial Network Partitioning, OSDI'20 (bridge,
// complete, simplex).
func Scenarios() []Scenario {
	nothing := func(int, []int, time.Duration) []step { return always() }
	return []Scenario{
		{"whole", "no link (baseline)", 3, nothing},
		{"leader-follower", "the link between the leader and a follower (chained)", 3,
			func(l int, rest []int, _ time.Duration) []step { return always(netns.Both(l, rest[0])) }},
		{"followers", "the link between two followers", 3,
			func(_ int, rest []int, _ time.Duration) []step { return always(netns.Both(rest[0], rest[1])) }},
		{"from-leader", "one direction, from the leader to a follower (simplex)", 3,
			func(l int, rest []int, _ time.Duration) []step { return always([]netns.Link{{From: l, To: rest[0]}}) }},
		{"to-leader", "one direction, from a follower to the leader (simplex)", 3,
			func(l int, rest []int, _ time.Duration) []step { return always([]netns.Link{{From: rest[0], To: l}}) }},
		{"flapping", "a leader-follower link, alternately down and up for 0.3 s", 3, flapping},
		{"chain-of-four", "all links except a chain in which the leader is second", 4,
			func(l int, rest []int, _ time.Duration) []step {
				return always(chainOf([]int{rest[0], l, rest[1], rest[2]}))
			}},
		{"whole-of-five", "no link (baseline)", 5, nothing},
		{"quorum-loss", "all links except those of one follower", 5,
			func(l int, rest []int, _ time.Duration) []step { return always(starOf(rest[0], 1+len(rest))) }},
		{"constrained", "a leader-follower link; after 1 s, all except that follower's links to other followers", 5, constrained},
		{"rotating-hub", "all links except those of a hub that changes every 2 s", 5, rotating},
		{"bridge", "all links between two pairs; the fifth member reaches both", 5,
			func(l int, rest []int, _ time.Duration) []step {
				return always(netns.Between([]int{l, rest[0]}, []int{rest[1], rest[2]}))
			}},
		{"leader-alone", "all links of the leader (complete)", 5,
			func(l int, rest []int, _ time.Duration) []step { return always(netns.Around(l, 1+len(rest))) }},
		{"minority", "all links between the leader plus one follower and the other three (complete)", 5,
			func(l int, rest []int, _ time.Duration) []step {
				return always(netns.Between([]int{l, rest[0]}, rest[1:]))
			}},
	}
}

func flapping(l int, rest []int, duration time.Duration) (steps []step) {
	for at := time.Duration(0); at < duration; at += 2 * flapEvery {
		steps = append(steps, step{at, netns.Both(l, rest[0])}, step{at + flapEvery, nil})
	}
	return steps
}

func constrained(l int, rest []int, _ time.Duration) []step {
	hub := rest[0]
	lags := netns.Both(l, hub)
	return []step{{0, lags}, {lagFirst, slices.Concat(lags, starOf(hub, 1+len(rest)))}}
}

func rotating(l int, rest []int, duration time.Duration) (steps []step) {
	order := append(slices.Clone(rest), l)
	for k := 0; time.Duration(k)*turnEvery < duration; k++ {
		steps = append(steps, step{time.Duration(k) * turnEvery, starOf(order[k%len(order)], len(order))})
	}
	return steps
}
