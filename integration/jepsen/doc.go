// Package jepsen tests etcd clusters in the style of Jepsen (https://jepsen.io), on one machine and
// without root. Clients run workloads while a nemesis injects faults into members, links and disks.
// Checkers then decide whether the responses that the clients received are consistent. See
// docs/research/jepsen.md for usage.
//
// A [Test] is planned from a seed (schedule.go) and gets a directory in a [Store] (store.go). A
// child process in new user, network and mount namespaces (namespace.go) runs the test and writes
// the history (run.go). The cluster is in lab.go, and nemesis.go selects the faults.
// A test with a [Scenario] plays a timeline instead (play.go), and one with a [Pair] overlaps two
// presets (pair.go). Either passes [Flags] to the members.
// A test of an [Existing] cluster runs in the calling process, and injects nothing (existing.go).
// [Check] needs only the test's directory, to which it writes the results (check.go, replicas.go,
// order.go) and the HTML report (report.go, scenes.go).
// [Assert] compares the results of etcd-dv and stock etcd under the same schedule (availability.go).
//
// Package workload contains the workloads and their checkers, package history defines the format of
// histories, and package scenario contains scripted tests that use both. Package pairs combines
// standing conditions with short events.
package jepsen
