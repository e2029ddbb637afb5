package status

import (
	"cmp"
	"fmt"
	"strings"
	"time"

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
	// Outside lists the voters that do not belong to the view. They still replicate and vote, but
	// messages to them travel outside the order.
	Outside []fabric.MemberID `json:"outside,omitempty"`

	// Sent counts the appends, vote requests and leadership transfers that this member has sent in the
	// order, and NotSent counts the others by reason. The reasons "addressee" and "catch-up" are
	// exempt from the order. All others belong to an episode of bypassing.
	Sent    uint64            `json:"sent"`
	NotSent map[string]uint64 `json:"not_sent,omitempty"`
	// Bypassing is the reason of the current episode of bypassing, or empty if there is none.
	// BypassEpisodes counts the episodes, and LastBypass is when the latest one began.
	Bypassing      string    `json:"bypassing,omitempty"`
	BypassEpisodes uint64    `json:"bypass_episodes"`
	LastBypass     time.Time `json:"last_bypass,omitzero"`
	// LongestHold is the longest time, in milliseconds, for which a message of this member has waited
	// for a view or a turn.
	LongestHold float64 `json:"longest_hold_ms"`

	// Delivered counts the ordered frames that this member has delivered, and DeliveredInView those in
	// the current view. Digest is a BLAKE3 chain over the latter. It is equal at all members that stay
	// in the view and have the same DeliveredInView.
	Delivered       uint64 `json:"delivered"`
	DeliveredInView uint64 `json:"delivered_in_view"`
	Digest          string `json:"digest"`
	// Comparisons counts the positions at which a peer's digest was compared with this member's, and
	// Mismatches lists the latest difference that was found for each peer.
	Comparisons uint64           `json:"comparisons"`
	Mismatches  []DigestMismatch `json:"mismatches,omitempty"`
	// Withheld counts the messages for this member that kept their position but were not passed to
	// raft. See TraceEntry.Withheld.
	Withheld uint64 `json:"withheld"`

	// Faults counts protocol violations by peers.
	Faults uint64 `json:"faults"`
	// Error explains why the view state cannot be written or why a configuration was rejected.
	Error string `json:"error,omitempty"`
}

// A DigestMismatch says that a peer claims to have delivered other messages in a view than this member.
// One of the two is faulty, or a sender has given them different messages.
type DigestMismatch struct {
	Peer fabric.MemberID `json:"peer"`
	View uint64          `json:"view"`
	Time time.Time       `json:"time"`
}

// String describes the mismatch and what an operator should do about it.
func (m *DigestMismatch) String() string {
	return fmt.Sprintf("member %s has delivered other messages than this member in view %d: "+
		"compare their traces, and their data with etcdctl endpoint hashkv", m.Peer, m.View)
}

// ExplainBypass returns a clause that explains a key of Order.NotSent.
func ExplainBypass(reason string) string { return cmp.Or(bypassExplanations[reason], reason) }

var bypassExplanations = map[string]string{
	"addressee":    "the addressee is not in the view",
	"catch-up":     "a follower is catching up",
	"mixed":        "a voter does not use ordered delivery",
	"no-view":      "this member belongs to no view",
	"view-changes": "a view change is taking too long; check the members' disks, links and clocks",
	"stalled":      "the members do not confirm ordered messages in time; check their links and clocks",
	"window":       "too many ordered messages are in flight; check the members' links",
	"too-large":    "a message is too large for a frame",
}

// A BypassEvent reports the beginning or the end of an episode in which this member sends messages
// outside the order, although they belong in it.
type BypassEvent struct {
	// Reason is a key of Order.NotSent.
	Reason string `json:"reason"`
	Ended  bool   `json:"ended"`
	// Messages is the number of messages in an episode that has ended.
	Messages uint64 `json:"messages,omitempty"`
}

func (e *BypassEvent) text() string {
	if e.Ended {
		return fmt.Sprintf("ordered delivery has resumed after %d messages bypassed the order", e.Messages)
	}
	return "messages bypass the order: " + ExplainBypass(e.Reason)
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
