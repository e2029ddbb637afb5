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
	// ErrWrongPeer means that the remote side is not the member that the session was set up for.
	ErrWrongPeer = errors.New("peer authentication failed")
	// ErrPeerClosed means that the peer's process exited or closed the connection.
	ErrPeerClosed = errors.New("connection closed by the peer")
	// ErrGateClosed means that the caller has blocked traffic with the peer through SetGate.
	ErrGateClosed = errors.New("link is disabled because the peer is not responding at its URL")
	// ErrReplaced means that a newer session replaced this one.
	ErrReplaced = errors.New("session was replaced by a newer session")
	// ErrDisconnected means that Disconnect was called.
	ErrDisconnected = errors.New("disconnected")

	// ErrProtocol is wrapped by every error that only a faulty or malicious peer can cause.
	ErrProtocol = errors.New("protocol violation by the peer")
	// ErrBadHello means that a handshake message is malformed or unexpected.
	ErrBadHello = fmt.Errorf("%w: invalid handshake message", ErrProtocol)
	// ErrBadSlot means that a ring slot is malformed.
	ErrBadSlot = fmt.Errorf("%w: invalid ring buffer slot", ErrProtocol)
	// ErrForgedCredit means that the number of slots that the peer reports as consumed has
	// decreased, or exceeds the number of slots written.
	ErrForgedCredit = fmt.Errorf("%w: invalid flow-control credit", ErrProtocol)
	// ErrSequence means that a frame does not have the expected link sequence number.
	ErrSequence = fmt.Errorf("%w: frame sequence number is out of order", ErrProtocol)
	// ErrBadFragment means that a sequence of fragments does not form a valid frame.
	ErrBadFragment = fmt.Errorf("%w: invalid fragment", ErrProtocol)
	// ErrUnexpected means that a frame has a kind, optional header section or size that this port
	// does not allow.
	ErrUnexpected = fmt.Errorf("%w: unexpected frame", ErrProtocol)
	// ErrBadRow means that a peer's row is malformed, or names the wrong member or incarnation.
	ErrBadRow = fmt.Errorf("%w: invalid state row", ErrProtocol)
)

// linkDown wraps reason in fabric.ErrLinkDown. The result is reported for frames that are refused
// or lost because the link is down.
func linkDown(reason error) error {
	return fmt.Errorf("%w: %w", fabric.ErrLinkDown, reason)
}
