package placement

import (
	"time"

	"github.com/raftdv/dv/fabric"
)

// A Reason says why a leader still leads. The values are part of the wire format.
type Reason uint8

// The reasons.
const (
	// NoReason means that the member does not lead, or that some voter takes no part in placement.
	NoReason Reason = iota
	// Best means that no fit voter is clearly better.
	Best
	// Chosen means that the operator has transferred leadership to this leader within ChoicePeriod.
	Chosen
	// Moving means that the leader is about to hand over to Report.Successor.
	Moving
)

// A Report is what a member tells its peers about placement. docs/protocol/rows.md specifies the encoding.
type Report struct {
	// Priority and Distance are those of the member's Rank. Distance is a whole number of milliseconds.
	Priority int
	Distance time.Duration

	// Transfers is the number of recent transfers for placement that the member knows of, up to a limit.
	// LastTransfer is the time since the latest began, rounded up to seconds.
	Transfers    int
	LastTransfer time.Duration

	Reason    Reason
	Successor fabric.MemberID
}
