// Package pairs tests etcd-dv next to stock etcd when a standing condition, such as a busy leader,
// meets a short event, such as a pause. See docs/research/jepsen.md for usage.
//
// A [Cell] is a condition, an event and a cluster size (cell.go). A run is a Jepsen test of that [jepsen.Pair] on one
// new cluster (result.go). A [Round] is one run of each system. [Judge] decides from the rounds whether etcd-dv is
// worse (verdict.go). A [Matrix] schedules and stores the rounds of many cells (matrix.go), and prints them
// (report.go).
package pairs
