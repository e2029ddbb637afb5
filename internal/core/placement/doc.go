// Package placement decides which member should lead. See docs/design/elections.md#placement.
//
// A [Rank] orders the members wherever a leader is chosen: in an election, and among the successors that the
// engine permits. A [Planner] is a pure state machine that measures its member's distance from a majority and,
// at the leader, decides when to hand over to a voter that is clearly better. The planners exchange a
// [Report] in their members' rows.
//
// The caller must
//
//  1. pass each measurement of a round trip to Sample,
//  2. call Update no later than Deadline, and transfer leadership to the member that it returns, and
//  3. publish Report after each update.
//
// The planners keep these invariants:
//
//   - E7: Within three minutes of the last fault, no healthy voter is clearly better than the leader, unless
//     the operator has chosen that leader within ChoicePeriod.
//   - E8: The correct members together begin at most MaxTransfersPerHour transfers for placement in any hour.
package placement
