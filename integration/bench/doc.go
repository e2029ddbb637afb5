// Package bench compares the raftdv transport with rafthttp, and raft groups with those of other
// libraries. The systems are measured alternately, as described in package measure.
//
// # Transport
//
// [RunTransport] starts n complete transports in this process, which communicate over loopback, with peer
// listeners configured as in etcd. It makes two measurements for each group size.
//
// The throughput measurement (flood.go) has one leader send to n-1 followers as raft does. Each
// call of Send has one MsgApp per follower, and all of them carry the same new entry. A delivery is
// one such message passed to Process. At most Window entries are in flight. When the slowest
// follower is that far behind, the leader waits until half of them have arrived. With Acks, each
// follower responds as raft does, with one MsgAppResp for all entries since its previous response,
// and these responses advance the window.
//
// CPU time is taken from getrusage for the whole process, so it includes both ends and the harness.
// Allocations are counted by the runtime. The harness's own allocations, measured with a no-op
// transport in the same run, are subtracted.
//
// The latency measurement (pingpong.go) sends a MsgApp to one follower, which responds with a
// MsgAppResp. The response triggers the next MsgApp, so one message is in flight at a time.
//
// A lost, corrupted or reordered message fails the run, so that a transport cannot appear fast by
// dropping messages. A duplicate does not count as a delivery.
//
// # Raft
//
// [RunRaft] starts a group of each system (raftgroup.go), with one process for each member, and gives the
// groups turns (raftturn.go). Each process calls [ServeRaft] (rafthost.go), which starts the member of one of the
// systems (raftsystems.go). The clients are goroutines in one of these processes (raftclient.go). Disks and
// round-trip times are emulated outside the processes, and so in the same way for every system.
//
// Each member validates the proposals that it applies (history.go). After a turn, all members must have applied
// exactly those that were acknowledged, in the same order. A measurement during which the leader changed is
// discarded and repeated on a new group.
//
// CPU time is that of the members' processes, which includes the clients but not the emulation. A group that waits
// for its turn keeps sending heartbeats.
package bench
