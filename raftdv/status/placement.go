package status

import "github.com/raftdv/dv/fabric"

// Placement says why the leader leads.
type Placement struct {
	// Leader is zero if the reporting member trusts none.
	Leader fabric.MemberID `json:"leader,omitempty"`
	// Reason is empty while there is no leader, or it has not given one yet.
	Reason LeaderReason `json:"reason,omitempty"`
	// Successor is the member that is about to take over, with LeaderIsMoving.
	Successor fabric.MemberID `json:"successor,omitempty"`
	// Abstainer is a voter that takes no part in placement, with LeaderIsNotPlaced. It is zero if the cause is
	// that fast elections are not on, as Elections.ModeReason explains.
	Abstainer fabric.MemberID `json:"abstainer,omitempty"`
	// Voters lists the latest figures of the voters that have published any.
	Voters []LeaderFigures `json:"voters"`
	// Probation is the time in milliseconds for which a successor must be better than the leader because of
	// recent transfers. It is zero if there have been none for an hour.
	Probation float64 `json:"probation_ms,omitempty"`
	// Transfers counts the transfers for placement that the reporting member has begun.
	Transfers uint64 `json:"transfers"`
}

// A LeaderReason says why a leader leads.
type LeaderReason string

const (
	// LeaderIsBest means that no healthy voter has a higher priority, or is clearly nearer to a majority.
	LeaderIsBest LeaderReason = "best"
	// LeaderWasChosen means that the operator has transferred leadership to the leader in the last ten minutes.
	LeaderWasChosen LeaderReason = "chosen"
	// LeaderIsMoving means that the leader is about to hand over to a better one.
	LeaderIsMoving LeaderReason = "moving"
	// LeaderIsNotPlaced means that the leader stays where it was elected, because not all voters take part.
	LeaderIsNotPlaced LeaderReason = "not placed"
)

// LeaderFigures holds what decides whether a voter should lead.
type LeaderFigures struct {
	Member   fabric.MemberID `json:"member"`
	Priority int             `json:"priority"`
	// Distance is the round-trip time to the nearest majority, in whole milliseconds. It is nil if it is unknown.
	Distance *float64 `json:"distance_ms,omitempty"`
}
