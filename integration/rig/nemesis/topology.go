package nemesis

import (
	"slices"

	"github.com/raftdv/dv/integration/rig/netns"
)

// A linkSelector picks the links on which a fault acts. Its argument holds the indexes of Scene.Hosts,
// so it starts with the leader.
type linkSelector func(order []int) []netns.Link

func aroundLeader(order []int) []netns.Link      { return netns.Between(order[:1], order[1:]) }
func aroundFollower(order []int) []netns.Link    { return netns.Around(order[1], len(order)) }
func leaderAndFollower(order []int) []netns.Link { return netns.Both(order[0], order[1]) }
func twoFollowers(order []int) []netns.Link      { return netns.Both(order[1], order[2]) }
func toLeader(order []int) []netns.Link          { return netns.OneWay(order[1:], order[:1]) }
func fromLeader(order []int) []netns.Link        { return netns.OneWay(order[:1], order[1:]) }
func toFollower(order []int) []netns.Link        { return netns.OneWay(order[:1], order[1:2]) }
func fromFollower(order []int) []netns.Link      { return netns.OneWay(order[1:2], order[:1]) }
func allButFollower(order []int) []netns.Link    { return allBut(order, 1) }

func allLinks(order []int) (links []netns.Link) {
	for i := range order {
		links = append(links, netns.Between(order[i:i+1], order[:i])...)
	}
	return links
}

// allBut returns all links except those of the member order[hub].
func allBut(order []int, hub int) []netns.Link {
	return allLinks(slices.Concat(order[:hub], order[hub+1:]))
}

func aroundFollowerMinority(order []int) []netns.Link {
	quorum := len(order)/2 + 1
	return netns.Between(order[:quorum], order[quorum:])
}

func aroundLeaderMinority(order []int) []netns.Link {
	minority := (len(order) - 1) / 2
	return netns.Between(order[:minority], order[minority:])
}

// bridgedByFollower separates two halves of the cluster, both of which reach one follower.
func bridgedByFollower(order []int) []netns.Link {
	half := len(order) / 2
	return netns.Between(order[:half], order[half+1:])
}

// bridgedByLeader separates two halves of the followers.
func bridgedByLeader(order []int) []netns.Link {
	half := len(order) / 2
	return netns.Between(order[1:half+1], order[half+1:])
}

// ring returns the links to cut so that each member reaches only its neighbors in a ring. Every
// member still reaches a majority, but no two members reach the same one.
func ring(order []int) (links []netns.Link) {
	n := len(order)
	reach := (n/2 + 1) / 2 // number of neighbors on each side
	for i := range n {
		for j := i + reach + 1; j < i+n-reach; j++ {
			links = append(links, netns.Link{From: order[i], To: order[j%n]})
		}
	}
	return links
}

// chain returns the links to cut so that the members form a chain in which the leader is second.
func chain(order []int) (links []netns.Link) {
	line := slices.Concat(order[1:2], order[:1], order[2:])
	for i := 2; i < len(line); i++ {
		links = append(links, netns.Between(line[i:i+1], line[:i-1])...)
	}
	return links
}
