// Package raftdv carries raft messages between the members of a cluster over
// fabrics: a rafthttp.Transporter for etcd 3.7 and up, and for any program on
// go.etcd.io/raft.
//
// # Moving over from rafthttp
//
// [Transport] has rafthttp.Transport's fields under the same names: change the
// import and the name of the type. Serve [Transport.Handler] where rafthttp's
// handler was served. Peers that still speak rafthttp are reached over an inner
// rafthttp.Transport, so members can be changed one by one, in either direction.
//
// # What it does differently
//
//   - Send copies what it is given; a message may be changed when it returns.
//   - Losses are reported to Raft from a goroutine of the transport, never
//     inside of Send.
//   - Messages reach Raft.Process on the goroutine that received them. While
//     Process blocks, that peer's credit is used up and its transport drops and
//     reports; rafthttp drops at the receiver. Proposals have a queue and a
//     goroutine of their own.
//   - A message that says it is from somebody else than the member whose peer
//     URL it came from is refused.
//   - A program's own HTTP requests between members can take the route of raft's
//     messages, relays included: see [Transport.RoundTripper].
//
// # Layout
//
// Package member decides; engine.go drives it, with hand.go, members.go, elections.go, order.go and early.go. Send is in
// send.go, what comes in is in receive.go, and route.go follows the fabric in use. Members meet in
// internal/bootstrap; peer.go says what becomes of that. rafthttp.go has what still goes by etcd's own transport.
package raftdv
