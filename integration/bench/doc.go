// Package bench compares the raftdv transport with rafthttp, both in isolation and under raft
// groups. Both systems run in this process and are measured alternately, as described in package
// measure.
//
// # Transport
//
// [RunTransport] starts n complete transports that communicate over loopback, with peer listeners
// configured as in etcd. It makes two measurements for each group size.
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
// [RunRaft] runs groups of raft nodes with etcd's settings on the same systems (raftmember.go),
// with closed-loop clients that propose at the leader (raftclient.go). The messages that raft sends
// are counted in the same way for every system (count.go). Each member validates the entries that
// it applies, and the members are compared afterwards (history.go). A measurement during which the
// leader changed is discarded and repeated on a new group.
package bench
