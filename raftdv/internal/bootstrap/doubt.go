package bootstrap

import (
	"errors"
	"io"
	"io/fs"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/raftdv/dv/fabric/stream"
)

// doubt is about a peer whose side closed the control stream that this member
// dialled. Its process may have died, of which the kernel tells so, before
// silence would. Or something between the two closes connections, or refuses them.
// The kernel closes all that a process had: its port refuses, and the connection that
// the peer dialled here ends, too. So the next dials, which come at once, decide, and
// elections hear of deaths only. Without an answer, silence decides.
type doubt struct {
	// closed by the peer's side, said before the stream's end shows.
	closed atomic.Bool
	// The fields below belong to dialLoop.
	open  bool   // the peer is in doubt
	dials int    // that have failed since
	hasty bool   // the next one does not wait for its turn
	told  bool   // that it died, and nobody has answered since
	last  uint64 // the incarnation that answered last
}

const (
	// closedDials: who closes a connection may close the next one as well. So many that
	// were made and closed are a proxy in front of nobody.
	closedDials = 3
	// hastyDials bounds the dials that come at once, hastyPause is the longest time between them: the kernel
	// closes one connection after the other.
	hastyDials = 6
	hastyPause = 2 * time.Millisecond
)

// over: the stream came to its end.
func (d *doubt) over() { d.open, d.dials = d.closed.Swap(false), 0 }

// answered settles the doubt. It reports whether the process that answered before
// is over, unless failed has: the next one mostly dials here first, may lead by now, and
// would be taken for dead.
func (d *doubt) answered(incarnation uint64) (died bool) {
	died = d.last != 0 && d.last != incarnation && !d.told
	d.open, d.hasty, d.told, d.last = false, false, false, incarnation
	return died
}

// failed reports whether a dial that failed settles the doubt: the peer died. calls: a
// connection that the peer dialled lives.
func (d *doubt) failed(err error, calls bool) (died bool) {
	d.dials++
	sign := d.open && isDeath(err)
	died = sign && !calls && d.nobody(err)
	d.open, d.told = d.open && !died, d.told || died
	d.hasty = sign && !died && d.dials < hastyDials
	return died
}

// nobody reports whether a dial that failed, and that failed has counted, found nobody.
func (d *doubt) nobody(err error) bool {
	return isDeath(err) && (!isCutShort(err) || d.dials >= closedDials)
}

// answerError is a peer's answer to a dial that is no control stream.
type answerError struct{ error }

func (e *answerError) Unwrap() error { return e.error }

// isDeath reports whether a dial that failed with err, after the peer's side had
// closed the stream, found nobody, or somebody who refuses: a process that ends,
// or a proxy in front of it. Without an answer, or without a way there, nothing
// is known.
func isDeath(err error) bool {
	if errors.Is(err, errConnected) || errors.Is(err, ErrRemoved) {
		return false
	}
	var answer *answerError
	return errors.As(err, &answer) || isCutShort(err) || errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, fs.ErrNotExist)
}

// isCutShort: the dial got a connection, which was closed before there was an answer.
func isCutShort(err error) bool {
	return isClosed(err) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
}

// isClosed: the peer's end was closed, which the kernel also does for a process
// that died. Silence, and whatever this member did itself, is no word of the
// peer's.
func isClosed(err error) bool {
	return errors.Is(err, stream.ErrPeerClosed) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}
