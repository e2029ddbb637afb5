// Package workload contains the client workloads of a Jepsen test, and the checkers that decide
// whether etcd's responses are consistent. Each workload is defined in one file together with its
// checker. Porcupine does not say why it rejects a history, so the files *_explain.go do.
// Workloads use disjoint keys, so any combination of them can run on one cluster.
//
// A [Load] runs workloads and writes a history. [Check] analyzes a history and does not need a
// cluster.
//
// A [Cohort] is a different kind of client, which uses clientv3 as ordinary applications do and
// measures availability.
//
// No value is written twice, so every read identifies the write that it observed. A write with an
// unknown outcome (Info) is known to have taken effect once a read has observed it. If no read
// observes it, the checkers allow for both outcomes.
//
// The workloads follow those of jepsen-io/etcd. Transaction anomalies are named after Adya (Weak
// Consistency, 1999), as in Elle (Kingsbury and Alvaro, VLDB 2020).
package workload
