package shm

import (
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/onesided"
)

// Options holds the settings that the shm and verbs fabrics have in common. Only Self is required.
// The zero value of any other field selects its default.
type Options struct {
	// Self is the ID of this member.
	Self fabric.MemberID
	// Incarnation must increase each time this member starts.
	Incarnation uint64

	// MaxFrame limits the size of a frame's prefix plus body, in bytes. The default is 2 MiB.
	MaxFrame int
	// Slots is the number of ring slots, of 4,160 bytes each, per peer in each lane. The defaults
	// are 256 (control), 2,048 (append) and 1,024 (bulk). A value that is too small for a frame of
	// MaxFrame bytes is raised.
	Slots [fabric.Lanes]int

	// TicketTimeout limits how long a frame waits for its ack while its lane makes no progress.
	// The default is 2s.
	TicketTimeout time.Duration
	// RowInterval is how long a row may be delayed for peers that are not listed in the prompt
	// argument of Publish. The default is 10ms.
	RowInterval time.Duration
	// Spin is how long the receiver busy-polls before it sleeps. The default is 20µs, and a
	// negative value disables polling.
	Spin time.Duration
}

// portConfig returns the configuration of the underlying port.
func (o *Options) portConfig() onesided.Config {
	return onesided.Config{
		Self:          o.Self,
		Incarnation:   o.Incarnation,
		MaxFrame:      o.MaxFrame,
		Slots:         o.Slots,
		TicketTimeout: o.TicketTimeout,
		RowInterval:   o.RowInterval,
		Spin:          o.Spin,
	}
}

// Session holds the parameters of a connection, which the two members exchange out of band and pass
// to [Port.Connect].
type Session struct {
	// PeerIncarnation is the incarnation of the peer.
	PeerIncarnation uint64
	// Address is the path of the peer's socket. The default is its socket in Config.Dir.
	Address string
	// Key is a shared secret of at least 16 bytes. Use a new key for each pair of incarnations.
	Key []byte
}

// These errors explain why a link is down or a session was rejected. Test for
// them with errors.Is.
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
)
