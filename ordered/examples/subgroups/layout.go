package main

import (
	"cmp"
	"maps"
	"slices"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/ordered"
)

// members is a set of members in ascending order. Its methods do not modify it.
type members []fabric.MemberID

func membersOf[V any](m map[fabric.MemberID]V) members { return slices.Sorted(maps.Keys(m)) }

func (m members) has(id fabric.MemberID) bool { return slices.Contains(m, id) }

func (m members) isFirst(id fabric.MemberID) bool { return len(m) > 0 && m[0] == id }

func (m members) with(ids ...fabric.MemberID) members {
	all := slices.Concat(m, ids)
	slices.Sort(all)
	return slices.Compact(all)
}

func (m members) without(ids ...fabric.MemberID) members {
	return slices.DeleteFunc(slices.Clone(m), members(ids).has)
}

// A layout lists the members of each shard.
type layout [numShards]members

// layOut is the layout function. Each replica that is new or belongs to a failed member goes to the available
// member that has the fewest. A failed member keeps its place if no other can take it.
func layOut(available, failed members, previous layout) layout {
	load := map[fabric.MemberID]int{}
	for _, ids := range previous {
		for _, id := range ids {
			load[id]++
		}
	}
	byLoad := func(a, b fabric.MemberID) int { return cmp.Compare(load[a], load[b]) }

	var next layout
	for shard, ids := range previous {
		chosen := ids.without(failed...)
		absent := ids.without(chosen...)

		spare := available.without(ids...)
		slices.SortStableFunc(spare, byLoad)
		for _, id := range slices.Concat(spare, absent) {
			if len(chosen) < numReplicas {
				chosen = chosen.with(id)
				load[id]++
			}
		}
		next[shard] = chosen
	}
	return next
}

// A step is one change of a shard's voters. At most one of its fields is set.
type step struct {
	add    fabric.MemberID
	remove fabric.MemberID
}

// nextStep returns the change that brings the voters of a shard's view closer to want, or the zero step if they are
// equal. It removes an absent voter first, because the group would otherwise need the newcomer for its majority, and
// pause during the state transfer. It removes a running voter last.
func nextStep(view ordered.View, want members) step {
	missing := want.without(view.Voters...)
	unwanted := members(view.Voters).without(want...)
	absent := unwanted.without(view.Members...)

	switch {
	case len(absent) > 0:
		return step{remove: absent[0]}
	case len(missing) > 0:
		return step{add: missing[0]}
	case len(unwanted) > 0:
		return step{remove: unwanted[0]}
	}
	return step{}
}
