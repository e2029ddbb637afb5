package ordered

import (
	"errors"
	"fmt"

	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/viewchange"
)

var (
	// ErrBusy is returned if too many messages are in flight or waiting to be received. Retry
	// after messages have been delivered.
	ErrBusy = endpoint.ErrBusy
	// ErrNotReady is returned if the member cannot send because it is in no view, the view is changing,
	// its disk is stalled, or it is waiting for the group's state. See Group.WaitReady.
	ErrNotReady = viewchange.ErrNotReady
	// ErrClass is returned if the method does not support the requested delivery class.
	ErrClass = endpoint.ErrClass
	// ErrSettings is wrapped by all configuration errors.
	ErrSettings = endpoint.ErrSettings
)

// ErrClosed is returned after the group has been closed.
var ErrClosed = errors.New("ordered: the group is closed")

var errLeaving = fmt.Errorf("%w: Leave has been called", ErrClosed)

// ErrMissed is returned by WaitDelivered if the member joined or rejoined the group at or after the
// requested timestamp. The application must obtain earlier messages from another member.
var ErrMissed = errors.New("ordered: member joined at or after the requested timestamp and may have missed messages; " +
	"use a later timestamp or another member")

// ErrTooLarge is returned if a message exceeds MaxMessage or the port's maximum frame size.
var ErrTooLarge = errors.New("ordered: message too large")

// ErrDestination is returned if the list of destinations is invalid.
var ErrDestination = errors.New("ordered: invalid destinations")

// ErrTransfer is returned by SendLarge if a member could not store the message, or if the transfer
// made no progress for Config.TransferTimeout.
var ErrTransfer = errors.New("ordered: transfer failed")

// ErrAnswer is returned by Query if a member has no Answer function, or if its reply is too large.
var ErrAnswer = errors.New("ordered: a member cannot answer")

// ErrUnsent is returned by Close and Leave if messages or seals that Produce or Seal had accepted may
// not have reached their consumers. Such a consumer finds the member in Event.Missing, or does not
// learn of the key at all.
var ErrUnsent = errors.New("ordered: keyed messages may not have reached their consumers")

// ErrLastCopy is returned by Leave if no other member of a volatile group is known to keep the state.
var ErrLastCopy = errors.New("ordered: no other member keeps the group's state")

// Errors returned by AddVoter and RemoveVoter. The call has then not changed the voters.
var (
	// ErrRefused is returned if the change is invalid, or if the group could not work after it.
	ErrRefused = errors.New("ordered: the change of voters is refused")
	// ErrNotRunning is the ErrRefused for a change that needs members that do not answer: the newcomer, or a
	// majority of the new voters. The same call can succeed once they run.
	ErrNotRunning = fmt.Errorf("%w: a member that it needs is not running", ErrRefused)
	// ErrOtherURL is the ErrRefused for the addition of a member that is a voter at another URL. To move the
	// member, remove it and add it again.
	ErrOtherURL = fmt.Errorf("%w: the voter has another URL", ErrRefused)
	// ErrConflict is returned if another member has changed the voters during the call.
	ErrConflict = errors.New("ordered: another change of voters came first")
)

// ErrRemoved is returned by Receive if the member has been removed from the group. If it is opened again, it
// waits to be added.
var ErrRemoved = errors.New("this member has been removed from the group")

// ErrDiverged is returned by Receive if the member cannot follow the other members without discarding what it
// has committed. They have founded another group, or one of them was restored from a backup. The member's log
// is unchanged, and may be the only copy of some messages. See [Recover].
//
// To accept the others' history and discard this member's, start it on an empty directory. A durable member
// that has missed 65,536 or more views cannot catch up from a snapshot, and also stops with ErrDiverged.
//
// A durable member records on disk up to which position its log is committed, but waits up to 250ms to do so.
// After a restart, it checks that the group still has the messages up to the recorded position. If the others
// have lost only messages after that position, the member does not notice, and reports no ErrDiverged.
var ErrDiverged = errors.New("this member's history is not that of the group")

// diverged returns an error that wraps ErrDiverged.
func diverged(format string, args ...any) error {
	return fmt.Errorf("%w: %s; keep this member's directory, and either continue from it with Recover, "+
		"or start the member on an empty one to accept the group's history", ErrDiverged, fmt.Sprintf(format, args...))
}

// Errors returned by Open, Found and Recover.
var (
	// ErrDir is returned if Config.Dir is in use, or was created for another member, another
	// cluster ID or another value of Durable, or has the format of a later release. Open has then
	// changed nothing.
	ErrDir = errors.New("ordered: wrong directory")
	// ErrDirInUse is the ErrDir for a directory that a running member has locked. The same call can succeed once
	// that member has stopped.
	ErrDirInUse = fmt.Errorf("%w: it is in use by a running member", ErrDir)
	// ErrFounded is the ErrDir that Found returns if the member belongs to a group already, and can be opened.
	ErrFounded = fmt.Errorf("%w: it belongs to a group already", ErrDir)
	// ErrDamaged is returned, also by Receive, if a file in Config.Dir is missing or is not as
	// it was written.
	ErrDamaged = errors.New("ordered: damaged directory")
)

// damaged returns an error that wraps ErrDamaged and cause.
func damaged(path string, cause error) error {
	return fmt.Errorf("%w: %s: %w; check the disk, move the member's whole directory away, and restart it "+
		"on an empty one, so that it obtains the state from the others", ErrDamaged, path, cause)
}
