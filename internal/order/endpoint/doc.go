// Package endpoint is the protocol that delivers frames to all members of a view in the same order. It
// builds on package viewchange, which decides the membership and how far the order is final, and which
// defines the terms row, view, promise and cut.
//
// An [Endpoint] is a deterministic state machine without I/O. The engine runs one for raft's ordered
// delivery. Package ordered runs one for each Group, and connects it to a port with a [Driver]. Errors
// reach the users of that package, and carry its name.
//
// # Invariants
//
//   - O1 to O4 and B2 are described in package viewchange.
//   - O5: Memory is bounded. Send fails while Settings.Window frames or Settings.WindowBytes bytes
//     are not yet known to have reached all members. A member of a group of n therefore holds up to
//     n windows, and up to n more for the next view. A faulty member can force each of these to
//     MaxWindow frames and MaxWindowBytes bytes.
//   - V3: A well-connected majority keeps delivering. docs/contributing/invariants.md states the conditions, and
//     MaxWaitStalls and MaxViewsPerMinute are the bounds.
package endpoint
