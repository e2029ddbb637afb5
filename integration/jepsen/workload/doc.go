// Package workload has what the clients of a Jepsen test do to etcd, and the checkers that say whether the
// answers were possible. Each workload is a file with both. Workloads have keys of their own, so that any of
// them can run on one cluster at once.
//
// [Load] runs them and writes a history. [Check] reads one, and needs no cluster.
//
// A [Cohort] is a different kind of client: it uses clientv3 as ordinary programs do, and measures availability.
//
// No value is written twice. So a read names the write that it saw, and a write that ended as info is known
// to have taken effect once somebody has seen it. One that nobody saw is held against nobody.
//
// The workloads follow those of jepsen-io/etcd; the names of the anomalies of transactions are Adya's (Weak
// Consistency, 1999), as in Elle (Kingsbury and Alvaro, VLDB 2020).
package workload
