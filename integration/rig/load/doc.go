// Package load generates the client load of the benchmarks, the demo and the faults that overload a
// cluster.
//
// A client is an [Op], a function that sends one request. A loop decides when the clients send:
//
//   - In a [Closed] loop, each client waits for its response before it sends again.
//   - An [Open] loop sends on a schedule, and skips requests while too many are in flight.
//   - A [FixedRate] loop skips nothing, and charges a request for the time that it had to wait.
//
// [Writers], [StartProbes] and [StartSequential] are the usual loads on etcd. They record their
// writes in a ledger, so that these can be read back. [FirstWrite] and [Gaps] turn the results of
// requests into the length of an outage.
package load
