package barrier

import (
	"errors"
	"fmt"
	"strings"

	"github.com/raftdv/dv/fabric"
)

// ErrClosed is returned by the methods of a Barrier once Close has been called.
var ErrClosed = errors.New("barrier: closed")

// A WaitError reports that the context of Wait or Close was done before all parties had arrived. Its
// text also says what is known about each missing party, such as its phase or why it is unreachable.
type WaitError struct {
	// Phase is the phase that has not passed, or 0 if the error comes from Close.
	Phase int64
	// Missing lists the parties whose arrival this party has not heard, in ascending order.
	Missing []fabric.MemberID
	// Err is the context's error.
	Err error

	details []string // one for each missing party
}

func (e *WaitError) Error() string {
	goal := fmt.Sprintf("arrive at phase %d", e.Phase)
	if e.Phase == noPhase {
		goal = "call Close"
	}

	return fmt.Sprintf("barrier: waiting for parties %v to %s: %v (%s)",
		e.Missing, goal, e.Err, strings.Join(e.details, "; "))
}

// Unwrap returns the context's error.
func (e *WaitError) Unwrap() error { return e.Err }
