package bootstrap

import (
	"errors"
	"io"
	"io/fs"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/raftdv/dv/fabric/stream"
)

// A livenessProbe determines whether a peer has died, after the remote end closed the control
// stream that this member dialed. The close may come from the kernel of a dead process, which is
// much faster than a timeout, or from a middlebox. If the process died, its port also refuses
// connections, and the connection that the peer dialed closes too. The probe therefore redials
// immediately, and reports a death only if both signs are present. If the dials get no response at
// all, failure detection is left to the silence timeout.
type livenessProbe struct {
	// closed is set when the remote end closes the stream, before dialLoop sees the stream end.
	closed atomic.Bool

	// The remaining fields are owned by dialLoop.
	active    bool   // the peer's liveness is being probed
	dials     int    // failed dials since the stream closed
	immediate bool   // the next dial bypasses the rate limit
	reported  bool   // a death was reported, and no process has responded since
	last      uint64 // the incarnation that responded last
}

const (
	// closedDials is how many dials must fail before this member concludes that it is dialing a
	// proxy without a backend, if the connections are accepted and then closed. One such dial is
	// not enough, because whatever closed the stream may close the next connection too.
	closedDials = 3
	// probeDials limits the number of immediate redials, and probePause limits the pause between
	// them. Several dials are needed because the kernel closes the sockets of a dead process one at
	// a time.
	probeDials = 6
	probePause = 2 * time.Millisecond
)

// streamEnded records that the control stream ended, and starts probing if the remote end closed
// it.
func (d *livenessProbe) streamEnded() {
	d.active = d.closed.Swap(false)
	d.dials = 0
}

// answered ends the probe after a successful dial. It reports whether the peer has restarted, which
// means that its previous process died. It returns false if that death has already been reported,
// because the program would take a second report for the death of the new process.
func (d *livenessProbe) answered(incarnation uint64) (died bool) {
	restarted := d.last != 0 && d.last != incarnation
	died = restarted && !d.reported

	d.active = false
	d.immediate = false
	d.reported = false
	d.last = incarnation
	d.closed.Store(false) // The peer closes the stream that the new one replaces.
	return died
}

// failed records a failed dial and reports whether the peer has died. The caller sets alive if the
// peer is still connected in another way.
func (d *livenessProbe) failed(err error, alive bool) (died bool) {
	d.dials++

	sign := d.active && (isDeath(err) || isCustom(err)) // A refusal may follow either.
	died = sign && !alive && d.noProcess(err)
	if died {
		d.active = false
		d.reported = true
	}

	// An inconclusive sign is worth another dial at once.
	d.immediate = sign && !died && d.dials < probeDials
	return died
}

// noProcess reports whether err shows that no process serves the peer's URL. The caller must
// already have called d.failed with err.
func (d *livenessProbe) noProcess(err error) bool {
	return isDeath(err) && (!isCutShort(err) || d.dials >= closedDials)
}

// A responseError is an HTTP response to a dial that did not establish a control stream.
type responseError struct{ error }

func (e *responseError) Unwrap() error { return e.error }

// isDeath reports whether err, from a dial after the remote end closed the stream, suggests that
// the peer died. That is the case if the connection was refused, closed or rejected, either by an
// exiting process or by a proxy in front of it. Timeouts and routing errors are inconclusive.
func isDeath(err error) bool {
	if errors.Is(err, errConnected) || errors.Is(err, ErrRemoved) || isCustom(err) {
		return false
	}

	_, rejected := errors.AsType[*responseError](err)
	noListener := errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, fs.ErrNotExist) // TCP or Unix socket
	return rejected || noListener || isCutShort(err)
}

func isCustom(err error) bool {
	_, ok := errors.AsType[*customDialError](err)
	return ok
}

// isCutShort reports whether a dial's connection was closed before a response arrived.
func isCutShort(err error) bool {
	eof := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
	return eof || isClosed(err) || isClosedBeforeRequest(err)
}

// serverClosedIdle is the text of an error that net/http does not export.
const serverClosedIdle = "http: server closed idle connection"

// isClosedBeforeRequest reports whether net/http saw the end of a new connection before it had
// written the request, as happens with a proxy that has no backend. Had the request been written
// first, the error would be io.EOF.
func isClosedBeforeRequest(err error) bool {
	return strings.HasSuffix(err.Error(), serverClosedIdle)
}

// isClosed reports whether the remote end closed the connection, as the kernel does for a dead
// process. It returns false for timeouts and for connections that this member closed.
func isClosed(err error) bool {
	return errors.Is(err, stream.ErrPeerClosed) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}
