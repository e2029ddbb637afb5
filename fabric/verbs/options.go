package verbs

import "github.com/raftdv/dv/fabric/internal/onesided"

// Options holds the settings that the shm and verbs fabrics have in common.
// Only Self is required. The zero value of any other field selects its default.
//
//   - Self (fabric.MemberID) is the ID of this member.
//   - Incarnation (uint64) must increase each time this member starts.
//   - MaxFrame (int) limits the size of a frame's body plus its per-destination prefix. The default
//     is 2 MiB.
//   - SlotSize (int) is the size of a ring slot in bytes, a multiple of 64. The
//     default is 4,160.
//   - Slots ([fabric.Lanes]int) is the number of slots per peer in each lane. The
//     defaults are 256 (control), 2,048 (append) and 1,024 (bulk). A value that is
//     too small for a frame of MaxFrame bytes is raised.
//   - TicketTimeout (time.Duration) limits how long a frame waits for its ack while
//     its lane makes no progress. The default is 2s.
//   - RowInterval (time.Duration) is how long a row may be delayed for peers that
//     are not listed in the prompt argument of Publish. The default is 10ms.
//   - StuckAfter (time.Duration) is how long a handler call may run before another
//     goroutine takes over delivery for the other peers. The default is 5ms.
//   - Spin (time.Duration) is how long the receiver busy-polls before it sleeps. The
//     default is 20µs, and a negative value disables polling.
//   - RedialInterval (time.Duration) is the longest pause between connection
//     attempts. The default is 100ms.
type Options = onesided.Config

// Session holds the parameters of a connection, which the two members exchange
// out of band and pass to Connect.
//
//   - PeerIncarnation (uint64) is the incarnation of the peer.
//   - Address (string) is the host:port that the peer's [Port.Address] returns.
//   - Key ([]byte) is a shared secret of at least 16 bytes. Use a new key for each
//     pair of incarnations.
type Session = onesided.Session

// These errors explain why a link is down or a session was rejected. Test for
// them with errors.Is. Package shm exports the same values.
var (
	// ErrStaleSession means that a session refers to an older incarnation.
	ErrStaleSession = onesided.ErrStaleSession
	// ErrNotEstablished means that the handshake with the peer has not succeeded yet.
	ErrNotEstablished = onesided.ErrNotEstablished
	// ErrNotReady means that one of the two members could not allocate the resources
	// for a session. This usually needs the attention of an operator.
	ErrNotReady = onesided.ErrNotReady
	// ErrPeerClosed means that the peer's process exited or closed the connection.
	ErrPeerClosed = onesided.ErrPeerClosed
	// ErrProtocol means that the peer violated the protocol.
	ErrProtocol = onesided.ErrProtocol
)
