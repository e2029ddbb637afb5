// Package stream implements a [fabric.Port] over connections that the caller has dialed and
// authenticated, such as TCP, TLS or Unix sockets. It works on any network that reaches the
// members' URLs, so it serves as the fallback for all other fabrics. Package mesh dials and
// authenticates such connections, and runs this fabric on its control streams and relays.
//
// # Connections
//
// Two members share two connections, one for each direction of data, and the receiver is the side
// that dials. Frames, rows and keep-alives flow from the member that accepted the connection to the
// member that dialed it, and acks flow back. Pass an accepted connection to [Port.AttachSend] and a
// dialed connection to [Port.AttachReceive]. A new connection replaces the existing connection for
// the same peer and direction.
//
// # Wire format
//
// Both directions carry frames in the format of package fabric. The details are specified in
// docs/protocol/fabrics.md. The sender writes:
//
//   - A preface (KindCredit) as the first frame. It holds the link's epoch and each lane's next
//     sequence number and limits. The receiver reports any frames missing before that sequence
//     number as a gap (F1).
//   - The caller's frames. Bodies larger than 16,000 bytes are fragmented, so that a large frame
//     cannot delay a more urgent lane for long.
//   - KindVoid in place of frames that expired before they were written (F2).
//   - KindRow with the newest row. At most 16 rows may be unacknowledged.
//   - KindKeepalive with a number that the receiver echoes, together with its wall clock.
//
// The receiver writes keep-alive echoes and cumulative acks (KindAck). It acks immediately after 64
// KiB or a quarter of a lane's window, and otherwise 20ms after the first unacknowledged frame. A
// frame is acknowledged just before it is passed to the handler. From then on, only Close or a
// crash can prevent its delivery.
//
// # Priorities
//
// Rows and the control lane are written first, and the append and bulk lanes take turns after them.
// No write is much larger than 64 KiB. Because written data can no longer be overtaken, the windows
// of the append and bulk lanes adapt to the link. They grow while keep-alives return about as fast
// as on an idle link, and shrink when keep-alives are delayed by more than 50ms. If the underlying
// socket is known, the port also limits the kernel's send queue.
//
// # Concurrency
//
// Each sending connection has a writer goroutine and an ack reader goroutine. The goroutine that
// sets sendConn.writing owns the write side. That is normally the writer goroutine, but a caller of
// Send may make one non-blocking write to an idle socket. The send queues belong to the connection.
// When it closes, their frames are resolved as lost, and the next connection continues the sequence
// numbers.
//
// Each receiving connection has a reader goroutine, which owns the read buffer, and a goroutine for
// delayed acks. Only the holder of peer.callLock may access peer.rx or call the handler for that
// peer. One goroutine per port checks timeouts.
//
// The lock order is Port.mu, peer.mu, sendConn.mu, rowStore.mu. None of these locks is held during
// a handler call.
package stream
