// Package sidecar gives stock etcd fast failover. An observer runs beside each member and watches it. Observers
// tell each other what they see. When a majority agrees that the leader is lost, the observer of the member with
// the most of the log posts raft's MsgTimeoutNow to that member, which campaigns at once. docs/operators/sidecar.md is for
// operators, docs/decisions/0012-sidecar.md says why it is so.
//
// The rules are in observer.go, a state machine without goroutine, clock or I/O around an [election.Arbiter]. [Run] drives it with
// what the process (process.go), the member (member.go, members.go) and the other observers (links.go) say. settings.go reads etcd's own
// configuration. state.go and metrics.go show what it knows.
//
// # Invariants
//
//   - S1: a post has the term of the lost leader, and goes to a member that has shown this term and this leader after the
//     loss was known.
//   - S2: an observer endorses once in a pause at most. A post takes endorsements of a majority, so a cluster has one post in a
//     pause at most. The pause is an election timeout, and doubles while posts repeat.
//   - S3: a leader counts as lost only while its own observer says so. That an observer is silent is no reason.
//   - S4: a learner is never posted to, nor a member whose commit index has fallen.
//   - S5: an observer whose loop was late takes no part for an election timeout.
//
// Whatever an observer does, raft stays safe: a forced campaign is one that raft allows for.
package sidecar
