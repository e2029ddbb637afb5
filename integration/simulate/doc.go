// Package simulate is a deterministic simulator for Raft clusters. It runs go.etcd.io/raft nodes
// with etcd's settings and the production engine and codec in virtual time, on the network of
// fabric/sim. Disks, clients and faults are modeled. A run uses one goroutine and derives all
// randomness from its seed, so the same [Config] produces the same [Report.Hash].
//
// [Run] simulates one seed and checks the invariants. [Shrink] minimizes the fault schedule of a
// failing seed. [Suite] runs many seeds and can be resumed. [RunLab] measures the effect of a
// timeline of faults, for the election experiments of package storm.
//
// # Layout
//
// cluster.go implements a run and node.go one incarnation of a member. drive.go and frames.go
// connect raft, the engine and the ports. disk.go is the storage model and clients.go the workload.
// library.go has what differs in the seeds whose members run as a raftdv.Node does.
// schedule.go and faults_*.go inject faults, and check_*.go check the invariants.
//
// # Requirements for callers
//
//  1. No other code may read from crypto/rand during a run. Raft draws its election timeouts from
//     there, so a run replaces the global reader. Concurrent runs in one process are serialized.
//  2. Callbacks such as Config.Trace must not depend on the wall clock, goroutine scheduling or map
//     iteration order.
package simulate
