// Package survey finds out what state an etcd cluster is in, and what to do about it. The status command
// and the dashboard only present its results. The members may run etcd-dv, stock etcd, or a mixture.
//
// A [Collector] asks all members at their client URLs. [Assess], which does no I/O, turns their answers
// into an [Assessment]: the members (members.go), the links between them (links.go, dials.go), the verdict
// (assessment.go), the problems (problems.go, findings.go, space.go, withheld.go, twin.go) and the features in
// effect (features.go).
//
// A member or a link counts toward a quorum only if there is evidence that it works, and a problem has ended
// only if there is evidence of that (refute.go). See docs/design/health.md.
package survey
