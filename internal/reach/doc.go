// Package reach decides by which fabric a member reaches a peer: what its messages go
// by, what carries a frame that is too large for that, or a snapshot, and when to go by
// way of other members.
//
// A [Peer] is a pure state machine: no goroutine, clock, lock or I/O. The transport tells
// it what the fabrics and the views say, each time with the time, and does what it says.
//
// # Rules
//
//  1. A fabric is up or down: its port says so. Messages go by the first one that is
//     up, in the order of preference.
//  2. Two members that do not hear each other while a third hears both go by way of that
//     one, and leave it when they have heard each other for [Settle].
//  3. A link that is only late is not cut. What the peer acknowledges shows that it is not.
//     The next silence may then last twice as long as that one before rule 2 holds, and
//     longer while packets spend time in queues on the way.
//  4. A fabric that works badly is left for one that works better, and for no other. Where
//     many datagrams have to be sent again the next fabric is tried for a moment, and keeps
//     the messages if it carries a quarter more of them. Where nothing is acked while the
//     next fabric acks, that is taken at once. What was left is tried again, ever more
//     seldom. A fabric that is slow, or idle, is not left for that.
//  5. Snapshots go by the stream, if it is up, where messages go by datagrams.
package reach
