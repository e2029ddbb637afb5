package barrier

import (
	"errors"
	"fmt"
	"strings"

	"github.com/raftdv/dv/fabric"
)

// ErrClosed is returned by the methods of a Barrier once Close has been called.
var ErrClosed = errors.New("barrier: closed")

// ErrAbandoned is wrapped by the error of Wait if another party has called Close without arriving at
// the phase. The caller should call Close too, for which that party is waiting.
var ErrAbandoned = errors.New("a party has called Close and will not arrive")

// A WaitError reports that Wait or Close has stopped waiting for some parties. Its text also says what
// is known about each of them, such as its phase or why it is unreachable.
type WaitError struct {
	// Phase is the phase that has not passed, or 0 if the error comes from Close.
	Phase int64
	// Missing lists the parties that this party was still waiting for, in ascending order.
	Missing []fabric.MemberID
	// Err is the context's error, ErrAbandoned, or context.DeadlineExceeded if Close's own limit expired.
	Err error

	details []string // one for each missing party
}

func (e *WaitError) Error() string {
	details := strings.Join(e.details, "; ")
	if e.Phase == noPhase {
		return fmt.Sprintf("barrier: waiting for parties %v to call Close and confirm the end of the run: %v (%s); "+
			"before the next run, stop their processes or choose another Network.ClusterID", e.Missing, e.Err, details)
	}

	return fmt.Sprintf("barrier: waiting for parties %v to arrive at phase %d: %v (%s)",
		e.Missing, e.Phase, e.Err, details)
}

// Unwrap returns Err.
func (e *WaitError) Unwrap() error { return e.Err }
