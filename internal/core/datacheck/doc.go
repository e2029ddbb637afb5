// Package datacheck compares the members' state machines, and names a member whose data is wrong.
//
// Raft guarantees that members apply the same entries, but not that they arrive at the same data.
// Every member therefore keeps a digest of its data, and publishes the digests at a few recent log
// indexes in its row. A [Checker] compares the digests that members had at the same index.
//
// A checker reports four kinds of [Finding]:
//
//   - A member is damaged if it says so itself, because one of its records has failed a check.
//   - A member has diverged if a majority of the voters agrees on another digest.
//   - A peer is disputed if it differs from this member, and no majority agrees on either side.
//   - A member is unfit, and must serve no data, if it says so itself. It does once it has diverged, or once
//     a majority has reread one of its damaged records and found it intact. fitness.go has the rules.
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
//   - I5: A member becomes unfit only on the word of a majority of the voters, and of at least two. Damage
//     that a majority shares makes no member unfit.
package datacheck
