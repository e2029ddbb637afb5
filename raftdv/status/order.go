package status

import (
	"fmt"
	"strings"

	"github.com/raftdv/dv/fabric"
)

// Order describes a member's ordered delivery and its view.
type Order struct {
	// Delivery is the configured mode. All other fields are zero if it is "direct".
	Delivery string `json:"delivery"`
	// NoViewReason explains why this member does not belong to any view.
	// SuspendedReason names the voter that prevents ordered delivery, and why.
	NoViewReason    string `json:"no_view_reason,omitempty"`
	SuspendedReason string `json:"suspended_reason,omitempty"`
	// View is the number of the newest known view, Members lists its members, and Member reports
	// whether this member is one of them. Changing reports that nothing can be sent in order,
	// because a view change is in progress or this member's disk is far behind. Origin is the
	// configuration epoch in which views began. When views restart, Origin increases and view
	// numbers start at 1 again.
	View     uint64            `json:"view"`
	Origin   uint64            `json:"origin"`
	Members  []fabric.MemberID `json:"members"`
	Member   bool              `json:"member"`
	Changing bool              `json:"changing"`
	// Views counts the views that this member has adopted. Exclusions counts the times
	// that it was left out of a view after belonging to the previous one.
	Views      uint64 `json:"views"`
	Exclusions uint64 `json:"exclusions"`
	// Sent and Delivered count ordered frames. NotSent counts the frames that could not be sent, by
	// reason.
	Sent      uint64            `json:"sent"`
	Delivered uint64            `json:"delivered"`
	NotSent   map[string]uint64 `json:"not_sent,omitempty"`
	// DeliveredInView counts the frames delivered in the current view. Digest covers their contents and
	// order, and is equal at all members with the same DeliveredInView.
	DeliveredInView uint64 `json:"delivered_in_view"`
	Digest          string `json:"digest"`
	// Faults counts protocol violations by peers. SkewedTimestamps counts peers' timestamps that were too far
	// ahead of this member's clock.
	Faults           uint64 `json:"faults"`
	SkewedTimestamps uint64 `json:"skewed_timestamps"`
	// Error explains why the view state cannot be written or why a configuration was rejected.
	Error string `json:"error,omitempty"`
}

// A ViewEvent reports that a new view is in effect. Member reports whether this member belongs to
// it, and Stayed whether it also belonged to the previous view. Number 0 means that this member has
// abandoned its view, because too many of the voters needed for the next one were removed; view
// numbering then restarts.
type ViewEvent struct {
	Number  uint64            `json:"number"`
	Members []fabric.MemberID `json:"members"`
	Member  bool              `json:"member"`
	Stayed  bool              `json:"stayed"`
	Origin  uint64            `json:"origin"` // the configuration epoch in which view numbering last restarted
}

func (e *ViewEvent) text() string {
	if e.Number == 0 {
		return "view abandoned because too many of its voters were removed; views restart"
	}

	var names []string
	for _, id := range e.Members {
		names = append(names, id.String())
	}
	members := strings.Join(names, ", ")

	if !e.Member {
		return fmt.Sprintf("installed view %d with members %s, excluding this member", e.Number, members)
	}
	return fmt.Sprintf("installed view %d with members %s", e.Number, members)
}
