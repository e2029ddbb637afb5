package main

import (
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/ordered"
)

// An attendance is what a coordinator remembers about the members of its group's views. It times each member
// separately, so that one that keeps restarting delays no decision about the others.
type attendance map[fabric.MemberID]record

// A record is the attendance of one member.
type record struct {
	joinedIn  uint64    // the latest result of the function joinedIn
	changedAt time.Time // when that result changed
	missedAt  time.Time // when the member was first missed, or zero if it has been steady since
}

// observe records a view, and judges the expected members. A member is steady if it has stayed in the view for the
// given period. It has failed if it is missing, and has not been steady since it was first missed a period or more
// ago. A member that restarts once and quickly is neither for a while.
func (a *attendance) observe(view ordered.View, expected members, period time.Duration) (steady, failed members) {
	now := time.Now()
	next := attendance{}
	for _, id := range expected {
		r := (*a)[id]
		joined := joinedIn(view, id)
		hasRejoined := r.joinedIn != 0 && r.joinedIn != joined
		isMissing := joined == 0 || hasRejoined
		if joined != r.joinedIn {
			r.joinedIn = joined
			r.changedAt = now
		}

		switch {
		case isMissing && r.missedAt.IsZero():
			r.missedAt = now
		case isMissing && now.Sub(r.missedAt) >= period:
			failed = failed.with(id)
		case !isMissing && now.Sub(r.changedAt) >= period:
			r.missedAt = time.Time{}
			steady = steady.with(id)
		}
		next[id] = r
	}

	*a = next
	return steady, failed
}

// joinedIn returns the number of the view in which a member last joined, or 0 if it is absent.
func joinedIn(view ordered.View, id fabric.MemberID) uint64 {
	i := slices.Index(view.Members, id)
	if i < 0 {
		return 0
	}
	return view.Since[i]
}
