package wire

import (
	"errors"
	"fmt"

	"github.com/raftdv/dv/fabric"
)

// RefusedError says why a message, frame or row of a peer was not used.
type RefusedError struct {
	From   fabric.MemberID // the owner of the link
	Reason RefuseReason
	Err    error
}

// Error names the peer and the fault.
func (e *RefusedError) Error() string {
	return fmt.Sprintf("from %s: refused (%s): %v", e.From, e.Reason, e.Err)
}

// Unwrap gives the fault.
func (e *RefusedError) Unwrap() error { return e.Err }

func Refused(from fabric.MemberID, reason RefuseReason, format string, args ...any) error {
	return &RefusedError{From: from, Reason: reason, Err: fmt.Errorf(format, args...)}
}

// RefuseReason says why something that arrived was not used.
type RefuseReason uint8

// The reasons of a refusal.
const (
	// RefusedMalformed: the bytes do not decode.
	RefusedMalformed RefuseReason = iota
	// RefusedVersion: they are of another version.
	RefusedVersion
	// RefusedSender: From is not the owner of the link.
	RefusedSender
	// RefusedAddressee: the message is for another member.
	RefusedAddressee
	// RefusedUnsafe: raft would panic, or take it for its own.
	RefusedUnsafe
	// RefusedRow: a row that contradicts an older one.
	RefusedRow
	// RefusedBootstrap: a control stream that was not admitted.
	RefusedBootstrap
	// RefusedBusy: the queue towards raft is full.
	RefusedBusy
	// RefusedOrder: a frame or row that breaks the rules of views and of the order.
	RefusedOrder
	RefuseReasons
)

var refuseNames = [RefuseReasons]string{"malformed", "version", "sender", "addressee", "unsafe", "row", "bootstrap", "busy", "order"}

// String is the reason's label.
func (r RefuseReason) String() string {
	if r < RefuseReasons {
		return refuseNames[r]
	}
	return fmt.Sprintf("reason(%d)", uint8(r))
}

// RefuseReasonOf finds the reason in an error of this package.
func RefuseReasonOf(err error) RefuseReason {
	if r, ok := errors.AsType[*RefusedError](err); ok {
		return r.Reason
	}
	if errors.Is(err, ErrMessageVersion) || errors.Is(err, fabric.ErrVersion) {
		return RefusedVersion
	}
	return RefusedMalformed
}
