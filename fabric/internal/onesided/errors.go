package onesided

import (
	"errors"
	"fmt"

	"github.com/raftdv/dv/fabric"
)

// Reasons for which a session is refused or a link is down. Test with errors.Is; what a Handler
// sees in LinkState.Err wraps them.
var (
	// ErrStaleSession: the session is of an older incarnation of the peer.
	ErrStaleSession = errors.New("stale session")
	// ErrNotEstablished: the peer was not met yet.
	ErrNotEstablished = errors.New("peer not met yet")
	// ErrNotReady: one of the two could not make what the other is to write to. Somebody has to mend that.
	ErrNotReady = errors.New("not ready for it")
	// ErrRefused: the peer was met and refused; the text says why.
	ErrRefused = errors.New("refused by the peer")
	// ErrWrongPeer: whoever was met is not the peer that the session is with.
	ErrWrongPeer = errors.New("not the peer of the session")
	// ErrPeerClosed: the peer's process ended, or its port was closed.
	ErrPeerClosed = errors.New("the peer's process or port has ended")
	// ErrGateClosed: the upper layer forbids traffic with the peer.
	ErrGateClosed = errors.New("held back until the peer's own URL answers")
	// ErrReplaced: the session was replaced by a newer one.
	ErrReplaced = errors.New("session replaced")
	// ErrDisconnected: Disconnect was called.
	ErrDisconnected = errors.New("disconnected")

	// ErrProtocol is wrapped by what only a faulty or lying peer does.
	ErrProtocol = errors.New("peer broke the protocol")
	// ErrBadHello: a message that no member writes when it meets another one.
	ErrBadHello = fmt.Errorf("%w: bad hello", ErrProtocol)
	// ErrBadSlot: a slot that no sender writes.
	ErrBadSlot = fmt.Errorf("%w: bad slot", ErrProtocol)
	// ErrForgedCredit: credit for what was never sent, or credit that falls.
	ErrForgedCredit = fmt.Errorf("%w: credit for what was never sent", ErrProtocol)
	// ErrSequence: a link sequence that is not the next one.
	ErrSequence = fmt.Errorf("%w: link sequence out of order", ErrProtocol)
	// ErrBadFragment: pieces that do not make up a frame.
	ErrBadFragment = fmt.Errorf("%w: pieces do not make up a frame", ErrProtocol)
	// ErrUnexpected: a kind of frame that has no place here.
	ErrUnexpected = fmt.Errorf("%w: unexpected kind of frame", ErrProtocol)
	// ErrBadRow: a row that its owner would not publish.
	ErrBadRow = fmt.Errorf("%w: bad row", ErrProtocol)
)

// linkDown is what Send reports and lost tickets wrap while a link is down.
func linkDown(reason error) error {
	return fmt.Errorf("%w: %w", fabric.ErrLinkDown, reason)
}
