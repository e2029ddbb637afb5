// Raftdv is the operator's tool for etcd-dv. It shows the state of a running cluster, serves a
// dashboard, prints the global order of raft's messages, checks a machine's prerequisites, verifies
// evidence of Byzantine behavior, switches the election mode, finds the revision that a cluster had at a
// time, scrubs and compares databases, computes the schedule of a time-triggered network, and runs the
// failover sidecar for stock etcd.
//
// Demos, benchmarks and fault tests are in raftdv-lab, which belongs to the integration module.
package main
