package status

import (
	"fmt"
	"strings"
	"time"

	"github.com/raftdv/dv/fabric"
)

// Rollback describes a member's most recent rollback: a restart with an older log than it had
// acknowledged. Previous is its log position before the restart, and Current is its position after.
type Rollback struct {
	Member   fabric.MemberID `json:"member"`
	Time     time.Time       `json:"time"`
	Previous LogPosition     `json:"previous"`
	Current  LogPosition     `json:"current"`
	// Recovered reports whether the member has caught up since.
	Recovered bool `json:"recovered"`
	// WaitsFor lists the voters on which the member's vote depends until it has recovered: those that have not
	// told it how far their logs reach or, if all have, those with the best log, unless its own is as good. It
	// is set only in the status of the rolled-back member itself.
	WaitsFor []fabric.MemberID `json:"waits_for,omitempty"`
	// Count is the number of times that the member's disk was rolled back since the reporting
	// process started.
	Count uint64 `json:"count"`
}

// String describes the member's log position before and after its disk was rolled back.
func (r *Rollback) String() string {
	if r.Previous.LastTerm == r.Current.LastTerm && r.Previous.LastIndex == r.Current.LastIndex {
		return fmt.Sprintf("member %s was rolled back from term %d to term %d",
			r.Member, r.Previous.Term, r.Current.Term)
	}
	return fmt.Sprintf("member %s was rolled back from index %s to %s", r.Member, r.Previous.last(), r.Current.last())
}

// Waiting says whom the member waits for, as in "withholds its vote until ...". It returns "" if WaitsFor is empty.
func (r *Rollback) Waiting() string {
	if len(r.WaitsFor) == 0 {
		return ""
	}

	var names []string
	for _, id := range r.WaitsFor {
		names = append(names, "member "+id.String())
	}
	return "withholds its vote until a candidate is known to have all entries of " + strings.Join(names, " and ")
}

// Advice says how to end the wait that Waiting describes. It returns "" if WaitsFor is empty.
func (r *Rollback) Advice() string {
	if len(r.WaitsFor) == 0 {
		return ""
	}
	return "If the cluster has no leader, start or reconnect each voter that it waits for. " +
		"If one is lost for good, restart the rolled-back member without rollback detection " +
		"(in etcd-dv, with --dv-disable=rollback-detection), which gives up the writes that only the lost voter had. " +
		"Then remove that voter, and turn the detection on again."
}

// A LogPosition is a member's current term and the last entry on its disk.
type LogPosition struct {
	Term      uint64 `json:"term"`
	LastTerm  uint64 `json:"last_term"`
	LastIndex uint64 `json:"last_index"`
}

// last formats the term and index of the last log entry. The term is unknown if the position was
// learned from a leader that runs unmodified etcd.
func (s LogPosition) last() string {
	if s.LastTerm == 0 && s.LastIndex != 0 {
		return fmt.Sprint(s.LastIndex)
	}
	return fmt.Sprintf("%d (term %d)", s.LastIndex, s.LastTerm)
}

// A RollbackEvent reports a disk rollback, that the member has withheld its vote, or that it has caught up.
// Event.Peer is the member whose disk was rolled back.
type RollbackEvent struct {
	// Kind is "detected", "withheld" or "recovered".
	Kind string `json:"kind"`
	Text string `json:"text"`
}
