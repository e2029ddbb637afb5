// Package health decides what is wrong with a member that is impaired but alive, and whether leadership
// and clients should leave it. See docs/design/elections.md#member-health.
//
// A [Monitor] is a pure state machine. It turns measurements into symptoms by fixed thresholds, and
// exchanges them with its peers in a section of the row. A symptom impairs the member only if a majority
// of the voters is healthier.
//
// The caller must
//
//  1. call SetMembers whenever the configuration changes,
//  2. call Update no later than Deadline, and act on its Output,
//  3. append Section to its row, and call Published when the row has gone to all peers, and
//  4. pass the peers' rows to Row, and their raft messages to Heard.
//
// The monitor keeps these invariants:
//
//   - N1: A member drains only while it is cut off, or while it sees a majority of the voters that is
//     healthier and does not drain.
//   - N2: Time in which the process did not run causes no symptom other than StarvedOfCPU.
//   - N3: StarvedOfCPU and LossyLink never move leadership or clients.
package health
