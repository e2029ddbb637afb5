package timeline

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/internal/base/errlist"
)

// A Distance is the round-trip time between the members of two sites. Unlike the fault Delay, it is a
// property of the healthy network, and applies from the moment at which the members start.
type Distance struct {
	A   []int         `json:"a"`
	B   []int         `json:"b"`
	RTT time.Duration `json:"rtt"`
}

// String describes the distance, such as "m1+m2<->m3 has a round-trip time of 40ms".
func (d Distance) String() string {
	return fmt.Sprintf("%s<->%s has a round-trip time of %v", groupName(d.A), groupName(d.B), d.RTT)
}

// Distances holds the distances between the sites of a cluster. It is empty if there is only one site.
type Distances []Distance

// Validate returns an error that lists the problems of all distances, for a cluster of the given size.
func (ds Distances) Validate(members int) error {
	isUnknown := func(member int) bool { return member < 0 || member >= members }

	var p errlist.List
	for _, d := range ds {
		p.AddIf(d.RTT <= 0, "%v: use a positive time", d)
		p.AddIf(slices.ContainsFunc(slices.Concat(d.A, d.B), isUnknown), "%v: use only m1 to m%d", d, members)
	}
	return errors.Join(p...)
}

// Between returns the round-trip time between two members. It returns false if they share a site.
func (ds Distances) Between(a, b int) (rtt time.Duration, ok bool) {
	for _, d := range ds {
		forward := slices.Contains(d.A, a) && slices.Contains(d.B, b)
		backward := slices.Contains(d.A, b) && slices.Contains(d.B, a)
		if forward || backward {
			return d.RTT, true
		}
	}
	return 0, false
}

// Longest returns the longest round-trip time between two sites, or 0.
func (ds Distances) Longest() (rtt time.Duration) {
	for _, d := range ds {
		rtt = max(rtt, d.RTT)
	}
	return rtt
}

// ToMajority returns the round-trip time from the leader to the nearest majority that the active
// injections have left it. If there is none, as when the leader depends on relays, it returns the longest
// round-trip time. The argument local is the round-trip time within a site.
func (ds Distances) ToMajority(leader, members int, local time.Duration, active []*Injection) time.Duration {
	trips := []time.Duration{0} // The leader is part of the majority.
	for follower := range members {
		silences := func(in *Injection) bool { return in.silences(leader, follower) }
		if follower == leader || slices.ContainsFunc(active, silences) {
			continue
		}

		rtt, distant := ds.Between(leader, follower)
		if !distant {
			rtt = local
		}
		trips = append(trips, rtt)
	}

	majority := members/2 + 1
	if len(trips) < majority {
		return max(local, ds.Longest())
	}
	slices.Sort(trips)
	return trips[majority-1]
}

// silences reports whether the injection keeps a follower from acknowledging entries over its direct link.
func (in *Injection) silences(leader, follower int) bool {
	switch in.Fault {
	case Kill, Crash, Terminate, Pause, Replace, FullDisk, FreezeDisk, StallDisk:
		return slices.Contains(in.Members, follower)
	}
	onPath := in.HasLink(Link{From: leader, To: follower}) || in.HasLink(Link{From: follower, To: leader})
	return in.Fault.Cuts() && onPath
}
