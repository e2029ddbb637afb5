// Package udp implements a [fabric.Port] over UDP, for IPv4 and IPv6.
//
// The protocol follows QUIC (RFC 9000, RFC 9002) but has no handshake. Packet numbers are never
// reused, acknowledgements list ranges of packet numbers, and lost data is retransmitted in new
// packets. The caller negotiates keys by other means and passes them to [Port.Connect] in a
// [Session]. The wire format is specified in docs/protocol/fabrics.md.
//
// The keys and indices of a session must be random and must never be reused, because reuse would
// let an attacker replay packets. Connect rejects the keys of recent sessions. Packet numbers
// continue from one session to the next, so a port repeats no AES-GCM nonce even under older keys.
// A new port that is given old keys does repeat nonces.
//
// # Packets and streams
//
// Each datagram holds one packet, which consists of a plaintext header, an encrypted payload and an
// AES-GCM tag. The payload is a sequence of chunks (QUIC calls them frames), which carry
// acknowledgements, flow control limits, rows and stream data. Each lane is one ordered byte stream
// of encoded frames, so small frames share a datagram and large frames span several.
//
// When a frame is abandoned because its ticket timed out or the link went down, the sender tells
// the receiver to skip it by sending the offset and sequence number at which the stream resumes.
// The receiver then reports exactly the missing frames as a [fabric.Gap]. A session therefore
// survives an outage of any length.
//
// # Protocol mechanisms
//
//   - Loss detection and retransmission (retransmission.go) use the packet threshold, time
//     threshold and probe timeout of RFC 9002 §6.
//   - Congestion control (congestion.go) is NewReno with pacing (RFC 9002 §7). The receiver also
//     advertises the largest burst that its socket buffer can hold, which is the only bottleneck on
//     loopback or within a rack.
//   - Flow control (flow_control.go) limits the undelivered bytes of each lane.
//   - With a priority, large frames wait in their lanes instead of the kernel's queue (backlog.go).
//   - Path MTU discovery (path_mtu.go) follows RFC 8899. It searches from 1,200 bytes up to the MTU
//     of the interface and detects black holes.
//   - Path validation (path_validation.go) migrates a link to a peer's new address only if the peer
//     answers challenges there and no longer at the old address (RFC 9000 §9). An attacker who
//     copies packets cannot redirect the link.
//   - Corking (cork.go) coalesces frames that arrive at a high rate, like Nagle's algorithm. It
//     never delays isolated frames, the control lane or rows.
//   - Rows are delta-encoded (row_delta.go), and only the newest version is retransmitted. In a
//     steady stream of rows, only every sixteenth row and the last row request an acknowledgement
//     (row_ack.go).
//
// # Concurrency
//
// The protocol for one peer is the type link, a deterministic state machine without goroutines,
// clocks or I/O. The mutex of the peer guards its link. Three kinds of goroutine drive links:
//
//   - A caller of Send queues frames in the link. It also transmits them if they are urgent and no
//     other goroutine is sending to that peer.
//   - The reader receives datagrams and calls the [fabric.Handler] directly. If a call blocks for
//     longer than 5ms, a new reader takes over the socket. The blocked reader remains the only
//     goroutine that delivers events for its peer, and exits when it has delivered them all.
//   - The pump runs the timers and transmits the data that other goroutines queued.
package udp
