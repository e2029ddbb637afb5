// Package jepsen tests etcd clusters as Jepsen does (https://jepsen.io), on one machine and without root:
// clients run workloads while a nemesis breaks members, links and disks, and checkers say whether what the
// clients were told is possible. docs/jepsen.md is for its users.
//
// A [Test] is planned from a seed (schedule.go) and gets a folder in a store (store.go). A process of its own, in
// new user, network and mount namespaces (namespace.go), runs it and writes the history (run.go, with the
// cluster in lab.go and the faults in nemesis.go and restore.go). [Check] needs nothing but that folder: it writes
// the results (check.go, replicas.go) and the pages (report.go). [Assert] compares the results of etcd-dv and
// stock etcd under the same schedule (availability.go).
//
// Workloads and their checkers are in package workload, the format of histories in package history.
package jepsen
