// Package fabric defines the interface for sending bytes between the members of a cluster, and the
// wire format of those bytes. It is the lowest layer of this module and does not depend on raft.
//
// A fabric is a kind of network, and a [Port] is one member's endpoint on it. A port carries two
// kinds of data. Frames are messages, which are delivered in order and acknowledged. A [Row] is a
// small record that a member replicates to its peers, of which only the latest version matters. The
// port reports incoming data and other events to a [Handler].
//
// The subpackages implement Port: udp, stream (any byte stream, such as TCP), shm (shared memory on
// one host), verbs (RDMA) and sim (a deterministic simulation). Package fabrictest is the
// conformance suite that all of them pass.
//
// These ports leave connections and keys to their caller. Most programs use package mesh instead,
// which authenticates the peers, sets up the fabrics, and combines them into one port.
//
// A frame has a prefix per destination, and a body that all destinations share. In a row, each feature has its
// own section.
//
// # What a port guarantees
//
// The identifiers in parentheses are used by the tests and in docs/protocol.md.
//
//  1. Send never blocks. If a destination has no flow-control credit, Send refuses the frame for
//     that destination in the returned [*SendError]. Every queue has a configured bound (F3).
//  2. For each sender, receiver and lane, frames arrive in order, intact and at most once (F1).
//     Losses are always reported: the sender's ticket resolves as lost, and the receiver gets a
//     [Gap] with the missing sequence numbers.
//  3. Every ticket resolves exactly once, as acked or lost, within a bounded time (F2). An ack
//     means that the frame is in the receiver's memory. It does not mean that the receiving process
//     is alive or that the data is durable. A frame expires when its lane has made no progress for
//     the ticket timeout, or after [MaxTimeoutFactor] timeouts in total. The stream fabric carries
//     all lanes on one connection, and counts progress on any of them. See [ExpiryCutoff].
//  4. The port identifies the sender of a frame, and the incarnation that published a row, by the
//     link that the data arrived on and never by its contents (P4).
//  5. Publish replaces the caller's row. The latest version is retransmitted until it is acked, and
//     at most one version is queued per destination (P5).
//  6. A single Send can address any set of destinations (P6).
//  7. Now returns the fabric's time with an error bound. If the members' clocks are not
//     synchronized, the result has Logical set (P7).
//  8. The result of Capabilities never changes (P8).
//  9. The port calls no handler method after Close has returned (P9).
//
// # What the caller must observe
//
//  1. The caller may reuse the buffers passed to Send and Publish as soon as the call returns,
//     because the port copies what it needs (D1).
//  2. Buffers passed to a [Handler] are valid only until the handler method returns. A handler must
//     copy any bytes that it retains (D2).
//  3. A handler may call Send and Publish, but must not call Close. It may block. While Deliver
//     runs, nothing else from that peer is delivered, and arriving frames use up the peer's credit
//     (D3).
//  4. A member's incarnation must increase each time the member starts, and its row versions must
//     increase within an incarnation (D4).
package fabric
