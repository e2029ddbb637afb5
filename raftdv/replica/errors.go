package replica

import (
	"errors"
	"fmt"

	"github.com/raftdv/dv/raftdv"
)

// These errors are returned wrapped, so test for them with errors.Is.
var (
	// ErrUnknownOutcome means that a command or a change of members may or may not take effect, even after the call
	// has returned. The error also wraps the reason, such as context.DeadlineExceeded.
	ErrUnknownOutcome = errors.New("replica: the outcome of the request is unknown")
	// ErrClosed means that [Replica.Close] has been called.
	ErrClosed = errors.New("replica: closed")
	// ErrDamaged means that a file of the log or a snapshot is missing, or does not hold what was written. The error
	// names the file.
	ErrDamaged = errors.New("the directory is damaged")
)

// replaceAdvice is the remedy for a member that has lost data.
const replaceAdvice = "remove this member from the cluster, and add one with a new ID and an empty directory"

var errNoLog = errors.New("the cluster takes this member for a voter, but it has no log: if it has lost its directory, " +
	replaceAdvice + "; if the cluster is new, empty the directory and call Create")

// withRemedy adds what to do to an error that has stopped the Node, if that depends on who keeps the log.
func withRemedy(err error) error {
	if _, ok := errors.AsType[*raftdv.RollbackError](err); ok {
		return fmt.Errorf("%w: if its directory was emptied or restored, %s", err, replaceAdvice)
	}
	return err
}

// damaged returns an ErrDamaged for the file name. The format completes a sentence that begins with that name.
func damaged(name, format string, args ...any) error {
	return fmt.Errorf("%w: %s %s: %s; if it is the only one, restore a copy of its directory",
		ErrDamaged, name, fmt.Sprintf(format, args...), replaceAdvice)
}

// writeFailed explains an error of the disk in writing the file name.
func writeFailed(name string, err error) error {
	return fmt.Errorf("write %s: %w: make room or repair the disk, and open the replica again", name, err)
}
