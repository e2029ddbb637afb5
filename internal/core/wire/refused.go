package wire

import (
	"errors"
	"fmt"

	"github.com/raftdv/dv/fabric"
)

// RefusedError explains why a message, frame or row from a peer was rejected.
type RefusedError struct {
	From   fabric.MemberID // the peer at the other end of the link
	Reason RefuseReason
	Err    error
}

// Error returns the peer, the reason and the underlying error.
func (e *RefusedError) Error() string {
	return fmt.Sprintf("from %s: refused (%s): %v", e.From, e.Reason, e.Err)
}

// Unwrap returns the underlying error.
func (e *RefusedError) Unwrap() error { return e.Err }

// Refused returns a *RefusedError whose underlying error is formatted as by fmt.Errorf.
func Refused(from fabric.MemberID, reason RefuseReason, format string, args ...any) error {
	return &RefusedError{From: from, Reason: reason, Err: fmt.Errorf(format, args...)}
}

// RefuseReason classifies why input from a peer was rejected.
type RefuseReason uint8

// The reasons for rejecting input. RefuseReasons is their count.
const (
	// RefusedMalformed means that the input could not be decoded.
	RefusedMalformed RefuseReason = iota
	// RefusedVersion means that the input has an unsupported version.
	RefusedVersion
	// RefusedSender means that the From field does not match the peer that sent the message.
	RefusedSender
	// RefusedAddressee means that the message is addressed to another member.
	RefusedAddressee
	// RefusedUnsafe means that raft would panic on the message or treat it as locally generated.
	RefusedUnsafe
	// RefusedRow means that a peer's row is invalid or contradicts an earlier one.
	RefusedRow
	// RefusedBusy means that the queue of messages for raft is full.
	RefusedBusy
	// RefusedOrder means that a frame or row violates the protocol for group membership and totally
	// ordered delivery.
	RefusedOrder
	RefuseReasons
)

var refuseNames = [RefuseReasons]string{
	"malformed", "version", "sender", "addressee", "unsafe", "row", "busy", "order",
}

// String returns the reason as it appears in metric labels.
func (r RefuseReason) String() string {
	if r < RefuseReasons {
		return refuseNames[r]
	}
	return fmt.Sprintf("reason(%d)", uint8(r))
}

// RefuseReasonOf classifies an error returned by this package. It returns RefusedMalformed if no
// other reason applies.
func RefuseReasonOf(err error) RefuseReason {
	if r, ok := errors.AsType[*RefusedError](err); ok {
		return r.Reason
	}
	if errors.Is(err, ErrMessageVersion) || errors.Is(err, fabric.ErrVersion) {
		return RefusedVersion
	}
	return RefusedMalformed
}
