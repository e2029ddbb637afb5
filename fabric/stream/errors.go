package stream

import (
	"errors"
	"fmt"

	"github.com/raftdv/dv/fabric"
)

// Why a connection came to its end, besides what the connection itself says,
// fabric.ErrTimeout (tickets), fabric.ErrClosed and what fabric's decoder finds.
// Test with errors.Is.
var (
	// ErrReplaced: a newer connection of the same direction was attached.
	ErrReplaced = errors.New("replaced by a newer connection")
	// ErrRestarted: a newer incarnation of the peer has connected.
	ErrRestarted = errors.New("the peer has restarted")
	// ErrStaleIncarnation: the connection is that of an older incarnation.
	ErrStaleIncarnation = errors.New("connection of an older incarnation of the peer")
	// ErrRemoved: RemovePeer was called.
	ErrRemoved = errors.New("the peer was removed")
	// ErrIdleTimeout: nothing came within IdleTimeout.
	ErrIdleTimeout = errors.New("silent for longer than the idle timeout")
	// ErrPeerClosed: the peer closed the connection.
	ErrPeerClosed = errors.New("the peer closed the connection")

	// ErrProtocol is wrapped by what only a faulty or lying peer does.
	ErrProtocol = errors.New("the peer broke the protocol")
	// errInvalidAck: an ack for what was never sent, or one that falls.
	errInvalidAck = fmt.Errorf("%w: ack of what was never sent", ErrProtocol)
	// errSequence: a link sequence that falls.
	errSequence = fmt.Errorf("%w: link sequence falls", ErrProtocol)
	// errUnexpectedFrame: a kind of frame that has no place here.
	errUnexpectedFrame = fmt.Errorf("%w: unexpected kind of frame", ErrProtocol)
	// errBadPreface: a connection that does not start as it has to.
	errBadPreface = fmt.Errorf("%w: bad opening", ErrProtocol)
	// errBadFragment: pieces that do not make up a frame.
	errBadFragment = fmt.Errorf("%w: pieces do not make up a frame", ErrProtocol)
	// errNoChecksum: a frame without the checksum that the session asks for.
	errNoChecksum = fmt.Errorf("%w: frame without a checksum", ErrProtocol)
	// errForeignRow: a row that is not the peer's own.
	errForeignRow = fmt.Errorf("%w: row of another member", ErrProtocol)
)

// ConnError says why a connection came to its end.
type ConnError struct {
	Peer      fabric.MemberID
	Direction Direction
	Err       error
}

func (e *ConnError) Error() string {
	return fmt.Sprintf("stream: %v connection of peer %s: %v", e.Direction, e.Peer, e.Err)
}

// Unwrap gives the reason.
func (e *ConnError) Unwrap() error { return e.Err }

// malformed marks what fabric's decoder found as the peer's fault.
func malformed(err error) error { return fmt.Errorf("%w: %w", ErrProtocol, err) }

func tooLarge[T int | uint64](n T) error {
	return malformed(fmt.Errorf("%w: frame of %d bytes", fabric.ErrTooLarge, n))
}
