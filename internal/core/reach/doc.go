// Package reach chooses the fabric over which a member sends to a peer. It selects the route for
// ordinary messages, oversized frames and snapshots, and decides when to use relays.
//
// A [Peer] is a pure state machine without goroutines, clocks, locks or I/O. The caller reports
// link events and measurements together with the current time, and then reads the resulting route.
// A [Graph] finds the members that can act as relays.
//
// fallback.go decides the fallback between fabrics and to relays, lossy_fallback.go handles fabrics
// that are up but lose data, and relay_graph.go finds the relays.
//
// # Rules
//
//  1. Each fabric is up or down, as reported by its port. Messages use the first fabric that is up,
//     in order of preference.
//  2. If two members cannot hear each other but a third member hears both, they communicate through
//     a relay. They return to the direct link once it has worked for [SettleTime].
//  3. A slow link is not a failed link. If the peer's acknowledgments show that a silence was only
//     a delay, the wait before rule 2 applies grows by twice that silence. It also grows with the
//     queueing delay on the path.
//  4. A fabric that performs badly is replaced only by one that performs better. If many datagrams
//     are retransmitted, the next fabric is tried briefly and is kept if it carries at least 25%
//     more frames. If a fabric stops acknowledging while the next one still does, the route
//     switches immediately. The preferred fabric is retried with exponential backoff. Being slow or
//     idle is not a reason to replace a fabric.
//  5. If messages use datagrams, snapshots use the stream fabric whenever it is up.
package reach
