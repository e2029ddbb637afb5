package mesh

import "github.com/raftdv/dv/fabric"

// An Identity is what a member announces about itself in its handshakes.
type Identity struct {
	// ID is the member's ID. It is required.
	ID fabric.MemberID
	// Incarnation must increase each time the member starts, because peers discard the frames and rows
	// of a process that repeats its predecessor's number. The default is the current time in
	// nanoseconds, which suits a member whose clock is not set back.
	Incarnation uint64
	// Protocol names what the members send over the mesh, such as "raft". Members with different
	// names refuse each other. The empty name matches every other.
	Protocol string
}

// PeerState describes the links to a peer.
type PeerState struct {
	URLs []string
	// Incarnation is the highest that the peer has announced, or 0.
	Incarnation uint64

	// Route is the name of the fabric that carries the frames to the peer, or "" if none reaches it.
	Route string
	// Direct reports whether the two members hear each other without a relay.
	Direct bool
	// Links has one element for each fabric, in order of preference, and Fabrics holds their names.
	Links   []fabric.LinkStats
	Fabrics []string

	// Wire is the negotiated wire version, or 0 if the peer has not responded.
	Wire int
	// Authenticated is true if the receiver of this member's frames has proved that it owns the
	// peer's URL.
	Authenticated bool
	// TLS reports whether both control streams run over TLS.
	TLS bool
	// Relay is the member that relays between the two, or 0.
	Relay fabric.MemberID

	// DialError explains why there is no control stream to the peer's URL. While there is no route, it also
	// says if this member's own name has made it listen on a loopback address.
	DialError string
	// SessionError explains why udp, shm or verbs has no session with the peer.
	SessionError string
	// RelayError explains why the last attempt to connect through a relay failed.
	RelayError string
}
