// Package datacheck compares the members' state machines, and names a member whose data is wrong.
//
// Raft guarantees that members apply the same entries, but not that they arrive at the same data.
// Every member therefore keeps a digest of its data, and publishes the digests at a few recent log
// indexes in its row. A [Checker] compares the digests that members had at the same index.
//
// A checker reports three kinds of [Finding]:
//
//   - A member is damaged if it says so itself, because one of its records has failed a check.
//   - A member has diverged if a majority of the voters agrees on another digest. The majority may be
//     the wrong side, so this is only reported.
//   - A peer is disputed if it differs from this member, and no majority agrees on either side.
//
// A database is called suspect if it was restored from a backup or has diverged at an earlier start,
// and has not been verified since. [Verified] and [Outvoted] hold the rules for a starting member.
//
// The package has no goroutines, clocks or I/O. docs/design/integrity.md explains the design.
//
// # Invariants
//
//   - I1: Members that apply the same log to the same data are never reported, however they lag,
//     restart or receive snapshots.
//   - I2: A member is said to have diverged only if a majority of the voters had one other digest at
//     an index at which the member had its own.
package datacheck
