package stream

import (
	"errors"
	"fmt"

	"github.com/raftdv/dv/fabric"
)

// Reasons why a connection is closed or refused. Use [errors.Is] to test for them. A [ConnError]
// can also wrap an I/O error, [fabric.ErrTimeout], [fabric.ErrClosed] or a decoding error from
// package fabric.
var (
	// ErrReplaced means that a newer connection for the same peer and direction was attached.
	ErrReplaced = errors.New("replaced by a newer connection")
	// ErrRestarted means that a newer incarnation of the peer has connected.
	ErrRestarted = errors.New("the peer has restarted")
	// ErrStaleIncarnation means that the connection belongs to an older incarnation of the peer.
	ErrStaleIncarnation = errors.New("connection belongs to an older incarnation of the peer")
	// ErrRemoved means that [Port.RemovePeer] was called.
	ErrRemoved = errors.New("the peer was removed")
	// ErrIdleTimeout means that nothing was received for [Config.IdleTimeout].
	ErrIdleTimeout = errors.New("no data received within the idle timeout")
	// ErrPeerClosed means that the peer closed the connection.
	ErrPeerClosed = errors.New("the peer closed the connection")

	// ErrProtocol is wrapped by all errors that only a faulty or malicious peer can cause.
	ErrProtocol = errors.New("peer violated the protocol")
	// errInvalidAck means that an ack is malformed, covers unsent data, or contradicts an earlier
	// ack.
	errInvalidAck = fmt.Errorf("%w: invalid ack", ErrProtocol)
	// errSequence means that a link sequence number decreased or overflowed.
	errSequence = fmt.Errorf("%w: invalid frame sequence number", ErrProtocol)
	// errUnexpectedFrame means that a frame is not valid in this direction or has a body of the
	// wrong size.
	errUnexpectedFrame = fmt.Errorf("%w: unexpected frame", ErrProtocol)
	// errBadPreface means that the connection preface is missing, repeated or invalid.
	errBadPreface = fmt.Errorf("%w: invalid connection preface", ErrProtocol)
	// errBadFragment means that fragments cannot be reassembled into a frame.
	errBadFragment = fmt.Errorf("%w: invalid fragment", ErrProtocol)
	// errNoChecksum means that a frame lacks the checksum that the session requires.
	errNoChecksum = fmt.Errorf("%w: frame without a checksum", ErrProtocol)
	// errForeignRow means that a peer sent a row that belongs to another member, or to another
	// incarnation of that peer.
	errForeignRow = fmt.Errorf("%w: the peer sent a row that is not its own", ErrProtocol)
)

// A ConnError describes why a connection was closed.
type ConnError struct {
	Peer      fabric.MemberID
	Direction Direction
	Err       error
}

func (e *ConnError) Error() string {
	return fmt.Sprintf("stream: %v connection with peer %s: %v", e.Direction, e.Peer, e.Err)
}

// Unwrap returns the reason.
func (e *ConnError) Unwrap() error { return e.Err }

// malformed wraps a decoding error in ErrProtocol.
func malformed(err error) error {
	return fmt.Errorf("%w: %w", ErrProtocol, err)
}

func tooLarge[T int | uint64](n T) error {
	return malformed(fmt.Errorf("%w: frame of %d bytes", fabric.ErrTooLarge, n))
}
