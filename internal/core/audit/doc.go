// Package audit notices forks of a raft log, and identifies a member that equivocates, that is, sends
// conflicting information to its peers.
//
// Members compare digests of the [Entry]s that they have stored. That notices a fork whatever the
// leader does, but proves nothing. Proof needs the leader's signatures, which are of two kinds.
//
// A [Claim] is an assertion that a member makes about itself: its vote, its endorsement, the
// entries that it appended as leader, or the frames that it sent in the agreed order.
// A process signs its claims in numbered [Statement]s with a [Key] that lasts only as long as the
// process. Two contradicting statements under one key are [Evidence]. Evidence is self-contained,
// so it can be checked offline with [ParseEvidence] and [Key.Verify].
// A member against which there is evidence is exposed. If the key cannot be attributed to a member, the
// evidence names its certificate instead.
//
// Statements follow their actions, so a member can withhold them. In strict mode, a follower accepts
// entries only with a signature, which it keeps as a [Receipt]. Two receipts that differ at an index
// are evidence too.
//
// An [Auditor] runs the protocol for one member. It signs claims, compares statements with its
// peers, and reports [Finding]s. It is a deterministic state machine without goroutines, clocks or
// I/O, and is not safe for concurrent use.
//
// # Invariants
//
//   - A1: If connected honest members hold two contradicting statements, every member that has
//     authenticated the key exposes its owner.
//   - A2: No honest member is exposed, regardless of what other members send and of what happens to
//     its disk. In strict mode, a member that leads one term twice does not count as honest.
//   - A3: Connected honest members report entries in their windows that differ although raft
//     guarantees them to be equal, and report no others.
//
// A suspicion is not evidence, because an honest member can be suspected. See
// docs/design/integrity.md for the limits and the rationale.
package audit
