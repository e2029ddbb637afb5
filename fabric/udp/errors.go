package udp

import (
	"errors"
	"fmt"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/aead"
)

// Reasons for which a session is refused or a link is down. Test with
// errors.Is; what a Handler sees in LinkState.Err wraps them.
var (
	// ErrStaleSession: the session is of an older incarnation of the peer, or
	// its keys were used before.
	ErrStaleSession = errors.New("stale session")
	// errNoResponse: nothing was heard from the peer for the idle timeout.
	errNoResponse = errors.New("no answer")
	// errPathMTU: the path carries small datagrams only.
	errPathMTU = errors.New("no datagrams of the base size get through")
	// errOneWay: the peer is heard, and does not hear this member.
	errOneWay = errors.New("peer does not hear this member")
	// errGateClosed: the upper layer forbids traffic with the peer.
	errGateClosed = errors.New("held back until the peer's own URL answers")
	// errPeerClosed: the peer ended the session.
	errPeerClosed = errors.New("closed by the peer")
	// errProtocol: the peer broke the protocol; only a new session helps.
	errProtocol = errors.New("peer broke the protocol")
	// errReplaced: the session was replaced by a newer one.
	errReplaced = errors.New("session replaced")
	// errDisconnected: Disconnect was called.
	errDisconnected = errors.New("disconnected")
	// errNotYetUp: the session is new and the path not yet probed.
	errNotYetUp = errors.New("path not yet probed")
)

// ErrPriority is why New fails where datagrams cannot have Config.Priority.
var ErrPriority = errors.New("the kernel refuses the priority")

// ErrFIPS is why New fails in FIPS 140-only mode.
var ErrFIPS = aead.ErrFIPS

// linkDown is what Send reports and lost tickets wrap while a link is down.
func linkDown(reason error) error {
	return fmt.Errorf("%w: %w", fabric.ErrLinkDown, reason)
}
