package placement

import (
	"cmp"
	"fmt"
	"math"
	"time"
)

// The range of a member's priority. The default is 0.
const (
	MinPriority = -100
	MaxPriority = 100
)

// Unknown stands for the distance of a member that has no direct links to a majority, or has not measured them.
// It exceeds every other distance.
const Unknown = math.MaxUint16 * time.Millisecond

// A distance is clearly shorter than another if that one is at least clearFactor times as long, and at least
// clearMargin longer. The margin exceeds the round trips of a local network.
const (
	clearFactor = 2
	clearMargin = 10 * time.Millisecond
)

// A Condition says how fit a member is to lead. A lower one is better.
type Condition uint8

// The conditions.
const (
	Healthy     Condition = iota
	HasSymptoms           // something is wrong with it, although it may serve as well as the others
	Suspected             // it seems to have failed
)

// A Rank holds what decides whether one member should lead instead of another, most important first.
type Rank struct {
	Condition Condition
	// Priority is the operator's preference. A higher one is better.
	Priority int
	// ElectionTimeout is the member's own. In plain raft, operators lengthen it to keep a member from leading.
	ElectionTimeout time.Duration
	// Distance is the round-trip time from the member to the nearest majority of the voters.
	Distance time.Duration
}

// Compare returns a negative number if a member of rank r should lead instead of one of rank o, a positive
// number for the reverse, and zero if they are equally good.
func (r Rank) Compare(o Rank) int {
	return cmp.Or(
		cmp.Compare(r.Condition, o.Condition),
		cmp.Compare(o.Priority, r.Priority),
		cmp.Compare(r.ElectionTimeout, o.ElectionTimeout),
		cmp.Compare(r.Distance, o.Distance),
	)
}

// ClearlyBetter reports whether a leader of rank o should hand over to a member of rank r, if that one is fit.
// A shorter election timeout alone is not worth a transfer.
func (r Rank) ClearlyBetter(o Rank) bool {
	if r.Priority != o.Priority {
		return r.Priority > o.Priority
	}
	return r.ElectionTimeout <= o.ElectionTimeout && o.Distance != Unknown && ClearlyShorter(r.Distance, o.Distance)
}

// ClearlyShorter reports whether clients would notice that the distance d is shorter than o.
func ClearlyShorter(d, o time.Duration) bool {
	return o >= clearFactor*d && o >= d+clearMargin
}

// CheckPriority returns an error unless p is a valid priority. The error names setting, which is the flag or
// field that holds p.
func CheckPriority(setting string, p int) error {
	if p < MinPriority || p > MaxPriority {
		return fmt.Errorf("%s=%d is out of range: use %d to %d", setting, p, MinPriority, MaxPriority)
	}
	return nil
}
