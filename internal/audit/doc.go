// Package audit names the member of a raft cluster that tells others different things.
//
// A [Claim] is what a member says about itself: how it voted, whom it endorsed, what its log has while it leads, what it sent in
// the agreed order. A process signs its claims in numbered [Statement]s, under a [Key] that ends with it. Two statements under one
// key that cannot both be true are [Evidence]. The rule looks at those two and at nothing else, so anybody can check it offline:
// [ParseEvidence], then [Key.Verify].
//
// An [Auditor] does one member's part: it signs, compares what it holds with its peers, and reports [Finding]s. It is a
// deterministic state machine without goroutine, clock or I/O, and not safe for concurrent use.
//
// # Invariants
//
//   - A1: when connected honest members hold two statements that contradict each other, all that know the key expose its member.
//   - A2: no honest member is exposed, whatever others send, and whatever becomes of its disk.
//
// A suspicion is no evidence: an honest member can look suspect. docs/operators/audit.md has the limits,
// docs/decisions/0011-audit.md the reasons.
package audit
