package network

import "github.com/raftdv/dv/fabric"

// Identity mirrors mesh.Identity, which documents the fields.
type Identity struct {
	ID          fabric.MemberID
	Incarnation uint64
	Protocol    string
}

// PeerState mirrors mesh.PeerState, which documents the fields.
type PeerState struct {
	URLs        []string
	Incarnation uint64

	Route   string
	Direct  bool
	Links   []fabric.LinkStats
	Fabrics []string

	Wire          int
	Authenticated bool
	TLS           bool
	Relay         fabric.MemberID

	DialError    string
	SessionError string
	RelayError   string
}
