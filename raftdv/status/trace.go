package status

import (
	"time"

	"github.com/raftdv/dv/fabric"
)

// TraceKind classifies a TraceEntry.
type TraceKind string

const (
	// TraceMessage is a raft message.
	TraceMessage TraceKind = "message"
	// TraceView is the beginning of a view that contains the member. Its position is 0.
	TraceView TraceKind = "view"
	// TraceBypass says that Count messages of the member From have bypassed the order since its
	// previous entry.
	TraceBypass TraceKind = "bypass"
	// TraceLeft is a gap: the member has left the view, and does not know what was delivered until it
	// joined another. It has no position.
	TraceLeft TraceKind = "left"
	// TraceMissed is a gap of Count entries that the member no longer keeps. It has no view, position
	// or time.
	TraceMissed TraceKind = "missed"
)

// TraceOptions selects the entries of a trace. The zero value selects all that the member has kept.
type TraceOptions struct {
	// Follow continues with new entries after those that the member has kept.
	Follow bool
	// Elections omits all appends other than the first of each term in each view, which shows who leads.
	Elections bool
}

// A TraceEntry is an element of the global order, as one member has delivered it. It never contains
// the data of log entries.
//
// Origin, View and Position together identify a place in the order. Two members that both report an
// entry for one place agree on all its fields other than Number, Time and Withheld.
type TraceEntry struct {
	// Number counts the entries of the member's current incarnation, from 1. For TraceMissed it is the
	// number of the last entry that was missed.
	Number uint64 `json:"number"`
	// Time is when the member delivered the entry, on its own clock.
	Time time.Time `json:"time,omitzero"`
	Kind TraceKind `json:"kind"`

	// Origin and View identify the view, as in Order. Position counts the entries within it.
	Origin   uint64 `json:"origin"`
	View     uint64 `json:"view"`
	Position uint64 `json:"position"`
	// Members lists the members of a TraceView.
	Members []fabric.MemberID `json:"members,omitempty"`

	From fabric.MemberID `json:"from,omitempty"`
	To   fabric.MemberID `json:"to,omitempty"`
	// Type is "MsgApp", "MsgVote" or "MsgTimeoutNow".
	Type string `json:"type,omitempty"`
	Term uint64 `json:"term,omitempty"`
	// Index is the message's field of that name. An append holds the Count log entries that follow it.
	// In a vote request it is the end of the candidate's log.
	Index uint64 `json:"index,omitempty"`
	// Commit is the commit index that an append announces.
	Commit uint64 `json:"commit,omitempty"`
	Count  uint64 `json:"count,omitempty"`
	// Withheld reports that the member got this message from a third member, after its sender had
	// left the view. Such a message cannot be authenticated, so it is not passed to raft.
	Withheld bool `json:"withheld,omitempty"`
}
