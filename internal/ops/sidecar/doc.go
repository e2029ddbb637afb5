// Package sidecar provides fast failover for stock etcd. A sidecar runs next to each member,
// monitors it, and exchanges reports with the other sidecars. When a majority agrees that the
// leader has failed, the sidecar of the member with the highest commit index sends a campaign
// request (raft's MsgTimeoutNow) to that member, which starts an election immediately. See
// docs/operators/sidecar.md for usage and docs/design/elections.md#the-sidecar for the rationale.
//
// The decision logic in failover.go is a state machine around an [election.Arbiter], without
// goroutines, clocks or I/O. [Run] feeds it with the state of the member's process (process.go),
// the member's responses (etcd_client.go, membership.go) and the reports of other sidecars
// (links.go). settings.go reads etcd's configuration, and state.go and metrics.go expose the
// sidecar's state.
//
// # Invariants
//
//   - S1: A campaign request carries the failed leader's term, and goes to a member that reported
//     this term and leader after the failure was known.
//   - S2: After endorsing a nominee, a sidecar waits for a backoff interval before it endorses
//     another. A campaign request needs the endorsements of a majority, so a cluster has at most
//     one request per interval. The interval is one election timeout, and doubles while requests
//     repeat.
//   - S3: A leader counts as failed only while its own sidecar reports that. A silent sidecar does
//     not indicate a failure.
//   - S4: No campaign request goes to a learner or to a member whose commit index has decreased.
//   - S5: A sidecar whose event loop was delayed abstains for an election timeout.
//
// Raft remains safe regardless of what a sidecar does, because raft permits a forced campaign at
// any time.
package sidecar
