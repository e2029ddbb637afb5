package udp

import (
	"errors"
	"fmt"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/aead"
)

// ErrStaleSession is returned by Connect. The other errors in this block explain why a link is
// down, and are wrapped by [fabric.LinkState.Err].
var (
	// ErrStaleSession is returned by [Port.Connect] if the session belongs to an older incarnation
	// of the peer or reuses the keys of an earlier session.
	ErrStaleSession = errors.New("session parameters are out of date")
	// errNoResponse means that nothing was received from the peer for the idle timeout.
	errNoResponse = errors.New("no response")
	// errPathMTU means that the path drops datagrams of minDatagram bytes.
	errPathMTU = errors.New("path MTU is too small")
	// errOneWay means that the peer's packets arrive but acknowledge nothing.
	errOneWay = errors.New("peer does not receive this member's datagrams")
	// errGateClosed means that SetGate has blocked traffic with the peer.
	errGateClosed = errors.New("UDP link is disabled because the peer is not responding at its URL")
	// errPeerClosed means that the peer closed the session.
	errPeerClosed = errors.New("session closed by the peer")
	// errProtocol means that the peer violated the protocol. The link stays down until a new
	// session starts.
	errProtocol = errors.New("peer violated the protocol")
	// errReplaced means that Connect replaced the session.
	errReplaced = errors.New("session replaced by a newer session")
	// errDisconnected means that Disconnect was called.
	errDisconnected = errors.New("disconnected")
	// errNotYetUp means that the peer has not yet acknowledged a probe.
	errNotYetUp = errors.New("the peer has not yet acknowledged a connection probe")
)

// ErrPriority is wrapped by the error from [New] if [Config.Priority] cannot be set on the socket.
var ErrPriority = errors.New("cannot set socket priority")

// ErrFIPS is returned by [New] if Go runs in FIPS 140-only mode.
var ErrFIPS = aead.ErrFIPS

// linkDown wraps reason in fabric.ErrLinkDown. The result is returned by Send and reported for
// frames that were lost when the link went down.
func linkDown(reason error) error {
	return fmt.Errorf("%w: %w", fabric.ErrLinkDown, reason)
}
