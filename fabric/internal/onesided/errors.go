package onesided

import (
	"errors"
	"fmt"

	"github.com/raftdv/dv/fabric"
)

// These errors explain why a session was rejected or a link is down. LinkState.Err wraps them, so
// test for them with errors.Is.
var (
	// ErrStaleSession means that a session's parameters were negotiated before one of the two
	// members last restarted.
	ErrStaleSession = errors.New("session parameters are out of date")
	// ErrNotEstablished means that the handshake with the peer has not succeeded yet.
	ErrNotEstablished = errors.New("session not established yet")
	// ErrNotReady means that one of the two members could not allocate the resources for a session.
	// This usually needs the attention of an operator.
	ErrNotReady = errors.New("cannot allocate session resources")
	// ErrRefused means that the peer rejected the handshake. The wrapping error includes the peer's
	// reason.
	ErrRefused = errors.New("the peer refused the handshake")
	// errWrongPeer means that the remote side is not the member that the session was set up for.
	errWrongPeer = errors.New("peer authentication failed")
	// ErrPeerClosed means that the peer's process exited or closed the connection.
	ErrPeerClosed = errors.New("connection closed by the peer")
	// errGateClosed means that the caller has blocked traffic with the peer through SetGate.
	errGateClosed = errors.New("link is disabled because the peer is not responding at its URL")
	// errReplaced means that a newer session replaced this one.
	errReplaced = errors.New("session was replaced by a newer session")
	// errDisconnected means that Disconnect was called.
	errDisconnected = errors.New("disconnected")

	// ErrProtocol is wrapped by every error that only a faulty or malicious peer can cause.
	ErrProtocol = errors.New("protocol violation by the peer")
	// ErrBadHello means that a handshake message is malformed or unexpected.
	ErrBadHello = fmt.Errorf("%w: invalid handshake message", ErrProtocol)
	// errBadSlot means that a ring slot is malformed.
	errBadSlot = fmt.Errorf("%w: invalid ring buffer slot", ErrProtocol)
	// errForgedCredit means that the number of slots that the peer reports as consumed has
	// decreased, or exceeds the number of slots written.
	errForgedCredit = fmt.Errorf("%w: invalid flow-control credit", ErrProtocol)
	// errSequence means that a frame does not have the expected link sequence number.
	errSequence = fmt.Errorf("%w: frame sequence number is out of order", ErrProtocol)
	// errBadFragment means that a sequence of fragments does not form a valid frame.
	errBadFragment = fmt.Errorf("%w: invalid fragment", ErrProtocol)
	// errUnexpected means that a frame has a kind, optional header section or size that this port
	// does not allow.
	errUnexpected = fmt.Errorf("%w: unexpected frame", ErrProtocol)
	// errBadRow means that a peer's row is malformed, or names the wrong member or incarnation.
	errBadRow = fmt.Errorf("%w: invalid row", ErrProtocol)
)

// linkDown wraps reason in fabric.ErrLinkDown. The result is reported for frames that are refused
// or lost because the link is down.
func linkDown(reason error) error {
	return fmt.Errorf("%w: %w", fabric.ErrLinkDown, reason)
}
