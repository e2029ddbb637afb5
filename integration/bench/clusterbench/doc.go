// Package clusterbench compares stock etcd with etcd-dv on clusters of real processes.
//
// Most benchmarks are presets of one of two runners. The steady runner (runner_steady.go) measures a
// cluster under a constant load:
//
//   - [RunCost] compares CPU time, throughput and memory with a budget.
//   - [RunDisk] measures throughput and latency on disks.
//   - [RunLatency] measures the latency of writes, reads and watches in a cluster across zones.
//   - [RunKubernetes] measures what a real API server sees, and what it costs while it is idle.
//
// The fault runner (runner_fault.go) disturbs a cluster under load, and records what clients see:
//
//   - [RunFailover] measures the time from a leader fault to the first acknowledged write.
//   - [RunScenarios] measures writes during network partitions and over bad links.
//   - [RunQuiet] counts leader changes while other processes compete for the CPUs.
//   - [RunAttack] measures writes while a malicious member campaigns continuously.
//
// These use neither runner:
//
//   - [RunLarge] times single operations that are large or rare, such as a restart with a million keys.
//   - [RunWatch] measures the waits of watches that are behind, and of locks.
//   - [RunTrial] plays the timeline of a scenario on a single real cluster.
//   - An [ExistingBenchmark] measures a cluster that is already running.
//
// The loads come from package load, and the faults from package presets.
//
// A preset describes its clusters and measurements, and leaves the rest to benchmark.go. That treats
// both systems identically, and alternates which of them goes first. Finally, every acknowledged
// write is read back from every member. A missing write fails the run with ledger.ErrLost.
//
// A run always removes its clusters, namespaces, disks and cgroups before it returns. If the
// process is killed, guard processes remove the resources that the kernel does not reclaim.
//
// # Adding a benchmark
//
// Start from preset_disk.go for a steady load, or from preset_partition.go for a fault. Add its
// goals to goals.go, its command to raftdv-lab, and its metrics to benchJSONHelp there.
package clusterbench
