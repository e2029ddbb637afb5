package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/ordered"
)

// These numbers must not change during the life of a store.
const (
	numShards   = 4
	numReplicas = 3
)

// A phase says whether a shard serves clients.
type phase int

const (
	founding   phase = iota // The shard has never served, so it has no data to lose.
	serving                 // The current generation has had all its replicas.
	recovering              // The shard continues from one copy, and waits for its other replicas.
)

// An assignment is the plan for one shard. Its lists are never modified, so copies can share them.
type assignment struct {
	// Version counts the changes of the assignment.
	Version uint64
	Phase   phase
	// Generation is the random name of the shard's group. It is empty until a member has founded one.
	Generation string
	// Want lists the members that the layout has chosen.
	Want members
	// Holders lists the members that must run a replica: those in Want, and those whose copy or vote the
	// shard may still need.
	Holders members
	// Abandoned is the assignment from before a recovery. It is nil unless the phase is recovering.
	Abandoned *assignment
}

// movedTo returns the assignment with other wanted members. It releases no holder.
func (a assignment) movedTo(want members) assignment {
	a.Want = want
	a.Holders = a.Holders.with(want...)
	return a
}

// settled returns the assignment of a shard whose voters are the wanted members, and all have the state.
func (a assignment) settled() assignment {
	a.Phase = serving
	a.Holders = a.Want
	a.Abandoned = nil
	return a
}

func (a assignment) isSettled() bool {
	return a.Phase == serving && slices.Equal(a.Holders, a.Want)
}

func (a assignment) String() string {
	switch {
	case a.Phase == founding:
		return fmt.Sprintf("%v, being founded", a.Want)
	case a.Phase == recovering:
		return fmt.Sprintf("%v, being recovered", a.Want)
	case !a.isSettled():
		return fmt.Sprintf("%v, waiting to replace %v", a.Want, a.Holders.without(a.Want...))
	}
	return fmt.Sprint(a.Want)
}

// A plan is the replicated state of the top-level group.
type plan struct {
	View   ordered.View
	Shards [numShards]assignment
	// Answered lists the members that have the plan. It is not replicated, and only currentPlan sets it.
	Answered members
}

func (p plan) isSettled() bool {
	return !slices.ContainsFunc(p.Shards[:], func(a assignment) bool { return !a.isSettled() })
}

// An update is a message of the top-level group. It maps shards to modified copies of their assignments.
type update map[int]assignment

// applyUpdate stores those assignments that were derived from the current ones. A member whose plan is out of
// date therefore changes nothing.
func (p *plan) applyUpdate(u update) {
	for shard, next := range u {
		if next.Version == p.Shards[shard].Version {
			next.Version++
			p.Shards[shard] = next
		}
	}
}

// applyView records a view, and withdraws the generations that lose a holder before they have served. Their groups
// may have only one or two voters, and would wait forever for one that has failed or lost its disk.
func (p *plan) applyView(view ordered.View) {
	hasLeft := func(id fabric.MemberID) bool {
		joined := joinedIn(view, id)
		return joined == 0 || joined > p.View.Number
	}

	for shard, a := range p.Shards {
		if a.Phase == serving || !slices.ContainsFunc(a.Holders, hasLeft) {
			continue
		}

		var previous assignment
		if a.Abandoned != nil {
			previous = *a.Abandoned
		}
		previous.Version = a.Version + 1
		p.Shards[shard] = previous
	}
	p.View = view
}

// relayout returns the update that applies the layout function. It is empty if no replica has to move.
func (p plan) relayout(available, failed members) update {
	var previous layout
	for shard, a := range p.Shards {
		previous[shard] = a.Want
	}

	u := update{}
	for shard, want := range layOut(available, failed, previous) {
		if !slices.Equal(want, previous[shard]) {
			u[shard] = p.Shards[shard].movedTo(want)
		}
	}
	return u
}

func (p plan) String() string {
	lines := []string{fmt.Sprintf("  members: %v", p.View.Members)}
	for shard, a := range p.Shards {
		lines = append(lines, fmt.Sprintf("  shard %d: %v", shard, a))
	}
	return strings.Join(lines, "\n")
}
