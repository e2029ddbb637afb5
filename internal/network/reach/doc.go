// Package reach chooses the fabric over which a member sends to a peer. It selects the route for
// ordinary messages, oversized frames and snapshots, and decides when to use relays.
//
// A [Router] makes these decisions for all peers of a member. It is a pure state machine without
// goroutines, clocks, locks or I/O, and knows nothing of raft. It holds a [Peer] for each peer, which
// chooses among the ports (fallback.go, lossy_fallback.go, silent_route.go), and the link table, which
// records who hears whom and finds the relays (link_table.go, relay_graph.go).
//
// # Duties of the caller
//
//  1. Serialize all calls, including queries, and take all times from one monotonic clock.
//  2. Report peers with AddPeer, RemovePeer and Handshake, and the ports' link events with Link.
//     Inputs about unknown peers are ignored.
//  3. Pass every received row to Row, and call Heard when frames arrive without a relay. While a
//     peer's input is queued locally, call Pending before other inputs.
//  4. Call Sample a few times per second for each link that has statistics.
//  5. No later than Deadline, call Observe for each peer and then Advance.
//  6. After inputs, call Take. For each peer in Output.Links, read Status. While NeedsRelay is true,
//     keep a connection through one of Status.Relays, and report it as the link of the relay port.
//     Status.Relays can change without notice, so read it again before each dial.
//  7. Include Section in every row. If Output.Broadcast is set, publish a row with a new version.
//     To send a row to all peers, for whatever reason, call Observe, send it over the RowPorts of
//     each peer, and call Published.
//  8. Send each frame on the port that PortFor or BulkPort returns. Frames and rows that were in
//     flight at a RouteChange may be lost or overtaken.
//  9. Call Wake while a cut link must be noticed quickly, for example during an election.
//
// # Rules
//
//  1. Each fabric is up or down, as reported by its port. Messages use the first fabric that is up,
//     in order of preference.
//  2. If two members cannot hear each other but a third member hears both, they communicate through
//     a relay. They return to the direct link once it has worked for 200ms.
//  3. A slow link is not a failed link. If the peer's acknowledgments show that a silence was only
//     a delay, the wait before rule 2 applies grows by twice that silence. It also grows with the
//     queueing delay on the path.
//  4. A fabric that performs badly is replaced only by one that performs better. If many datagrams
//     are retransmitted, the next fabric is tried briefly and is kept if it carries at least 25%
//     more frames. If a fabric stops acknowledging while the next one answers three rows in
//     succession, the route switches. The preferred fabric is retried with exponential backoff. Being
//     slow, busy or idle is not a reason to replace a fabric.
//  5. If messages use datagrams, snapshots use the stream fabric whenever it works.
//  6. A silence that all fabrics share is no evidence against one of them. See [Outage].
//  7. If the caller has a transport of its own, a peer that acknowledges nothing loses its route
//     before the ports report their links as down (silent_peer.go).
package reach
