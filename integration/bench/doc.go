// Package bench compares the transport with rafthttp, by itself and
// under raft groups. Both systems are open in
// this process and measured in turn, as package measure has it.
//
// # Transport
//
// [RunTransport] puts n members into one process: n complete transports with
// peer listeners made as etcd makes them, over loopback. Two things are
// measured for each number of members.
//
// Deliveries (flood.go). One leader sends to n-1 followers as raft does: one
// call of Send with one MsgApp for each follower, all with the same new entry. A
// delivery is one of them handed to Process.
// At most Window entries are out at once; when the slowest follower is that far
// behind, the leader waits until half of them are there. CPU is what getrusage
// says of the whole process, both ends and the harness included. Allocations are
// counted by the runtime, less what the harness itself makes, which a transport
// that does nothing shows in the same run. With Acks each follower answers as
// raft does, with one MsgAppResp for all that came since its last one, and the
// answers move the window.
//
// Round trips (pingpong.go). A MsgApp to one follower, whose Process answers
// with the MsgAppResp of its index, whose Process sends the next. One is in
// flight at a time.
//
// A message that is lost, damaged, doubled or out of order fails the run: a
// transport is not fast that drops what it is given.
//
// # Raft
//
// [RunRaft] has groups of raft nodes with etcd's settings on the same systems
// (raftmember.go), and clients that propose at the leader in closed loops
// (raftclient.go). What raft gives to a transport is counted in one place for
// all (count.go). Each member checks what it applies, and afterwards all are
// compared (history.go). A measurement in which leadership changed does not
// count and is made again on a new group.
package bench
