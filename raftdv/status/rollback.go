package status

import (
	"fmt"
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

// A RollbackEvent reports a disk rollback, or that the member has caught up. Event.Peer is the
// member whose disk was rolled back.
type RollbackEvent struct {
	// Kind is "detected" or "recovered".
	Kind string `json:"kind"`
	Text string `json:"text"`
}
