// Package clusterbench compares stock etcd with etcd-dv on clusters of real processes.
//
//   - [RunFailover] measures the time from a leader fault to the first acknowledged write, and the effect
//     on sequential clients.
//   - [RunQuiet] counts leader changes under load without any fault.
//   - [RunPartitions] and [RunLinks] measure writes during network partitions and over bad links.
//   - [RunLatency] compares request latency through followers and through the leader.
//   - [RunAttack] measures writes while a malicious member campaigns continuously.
//   - [RunEtcd], [RunJoins] and [RunMessages] measure throughput, member replacement and packet
//     counts.
//   - [RunDisk] measures throughput and latency on emulated and real disks.
//
// The faults come from the catalog in package nemesis.
//
// Each run treats both systems identically, and alternates which of them goes first. A write counts
// as the first write after a fault only if it started after the fault and was acknowledged in a
// later term. Finally, every acknowledged write is read back from every member. A missing write
// fails the run with ledger.ErrLost.
//
// A run always removes its clusters, namespaces, disks and cgroups before it returns. If the
// process is killed, guard processes remove the resources that the kernel does not reclaim.
package clusterbench
