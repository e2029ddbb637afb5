package metrics

import (
	"errors"
	"fmt"

	"github.com/raftdv/dv/fabric"
)

// DropReason is the reason why a message was not sent or did not arrive.
type DropReason uint8

// Values of DropReason.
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

// String returns the value of the "reason" label.
func (r DropReason) String() string { return nameOf(dropNames[:], int(r)) }

// DropReasonOf classifies the error with which a port rejected a frame or reported it lost.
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

// FallbackReason is the reason why messages to a peer moved to a less preferred fabric, for example
// from udp to TCP.
type FallbackReason uint8

// Values of FallbackReason.
const (
	FallbackTimeout FallbackReason = iota
	FallbackClosed
	FallbackControlStream
	FallbackNoDirectLink
	FallbackDegraded
	FallbackRemoved
	FallbackConnectionLost
	FallbackNoSession
	FallbackTooLarge
	fallbackReasons
)

var fallbackNames = [fallbackReasons]string{"timeout", "closed", "control-stream", "no-direct-link", "degraded", "removed", "connection-lost", "no-session", "too-large"}

func nameOf(names []string, i int) string {
	if i < len(names) {
		return names[i]
	}
	return fmt.Sprintf("reason(%d)", i)
}
