package metrics

import (
	"errors"
	"fmt"

	"github.com/raftdv/dv/fabric"
)

// DropReason says why a message was not sent or did not arrive.
type DropReason uint8

// The drop reasons.
const (
	DropNoCredit DropReason = iota
	DropLinkDown
	DropTooLarge
	DropTimeout
	DropClosed
	DropUnknownPeer
	DropPaused
	DropOther
	dropReasons
)

var dropNames = [dropReasons]string{"no_credit", "link_down", "too_large", "timeout", "closed", "unknown_peer", "paused", "other"}

// String is the reason's label.
func (r DropReason) String() string { return nameOf(dropNames[:], int(r)) }

// DropReasonOf finds the reason in the error of a refusal or of a ticket.
func DropReasonOf(err error) DropReason {
	for _, known := range []struct {
		err    error
		reason DropReason
	}{
		{fabric.ErrNoCredit, DropNoCredit},
		{fabric.ErrLinkDown, DropLinkDown},
		{fabric.ErrTooLarge, DropTooLarge},
		{fabric.ErrTimeout, DropTimeout},
		{fabric.ErrClosed, DropClosed},
		{fabric.ErrUnknownPeer, DropUnknownPeer},
	} {
		if errors.Is(err, known.err) {
			return known.reason
		}
	}
	return DropOther
}

// FallbackReason says why a worse fabric was taken.
type FallbackReason uint8

// The fallback reasons.
const (
	FallbackTimeout FallbackReason = iota
	FallbackClosed
	FallbackControlStream
	FallbackApart
	FallbackWorksBadly
	FallbackRemoved
	FallbackConnectionLost
	FallbackNoSession
	FallbackTooLarge
	fallbackReasons
)

var fallbackNames = [fallbackReasons]string{"timeout", "closed", "control-stream", "apart", "works-badly", "removed", "connection-lost", "no-session", "too-large"}

func nameOf(names []string, i int) string {
	if i < len(names) {
		return names[i]
	}
	return fmt.Sprintf("reason(%d)", i)
}
