package metrics

import (
	"errors"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// Rafthttp and None are the route names for a peer that is reached over etcd's own transport, and
// for one that is not reached at all.
const (
	Rafthttp = "rafthttp"
	None     = "none"
)

// Form is the representation in which a Raft message is transmitted.
type Form uint8

// Values of Form.
const (
	FormRow Form = iota
	FormFrame
	FormRafthttp
	FormOrdered
	forms
)

var formNames = [forms]string{"row", "frame", Rafthttp, "ordered"}

const (
	sending = iota
	receiving
	directions
)

var directionNames = [directions]string{"sent", "received"}

// messageTypes is the number of Raft message types, plus one for unknown types.
const messageTypes = int(raftpb.MsgForgetLeader) + 2

func typeIndex(t raftpb.MessageType) int {
	if t < 0 || int(t) >= messageTypes-1 {
		return messageTypes - 1
	}
	return int(t)
}

func typeName(i int) string {
	if i == messageTypes-1 {
		return "other"
	}
	return raftpb.MessageType(i).String()
}

// dropReason is the reason why a message was not sent or did not arrive.
type dropReason uint8

// Values of dropReason.
const (
	dropNoCredit dropReason = iota
	dropLinkDown
	dropTooLarge
	dropTimeout
	dropClosed
	dropUnknownPeer
	dropPaused
	dropOther
	dropReasons
)

var dropNames = [dropReasons]string{
	dropNoCredit:    "no_credit",
	dropLinkDown:    "link_down",
	dropTooLarge:    "too_large",
	dropTimeout:     "timeout",
	dropClosed:      "closed",
	dropUnknownPeer: "unknown_peer",
	dropPaused:      "paused",
	dropOther:       "other",
}

// String returns the value of the "reason" label.
func (r dropReason) String() string { return dropNames[r] }

// dropReasonOf classifies the error with which a port rejected a frame or reported it lost.
func dropReasonOf(err error) dropReason {
	switch {
	case errors.Is(err, fabric.ErrNoCredit):
		return dropNoCredit
	case errors.Is(err, fabric.ErrLinkDown):
		return dropLinkDown
	case errors.Is(err, fabric.ErrTooLarge):
		return dropTooLarge
	case errors.Is(err, fabric.ErrTimeout):
		return dropTimeout
	case errors.Is(err, fabric.ErrClosed):
		return dropClosed
	case errors.Is(err, fabric.ErrUnknownPeer):
		return dropUnknownPeer
	}
	return dropOther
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

var fallbackNames = [fallbackReasons]string{
	FallbackTimeout:        "timeout",
	FallbackClosed:         "closed",
	FallbackControlStream:  "control-stream",
	FallbackNoDirectLink:   "no-direct-link",
	FallbackDegraded:       "degraded",
	FallbackRemoved:        "removed",
	FallbackConnectionLost: "connection-lost",
	FallbackNoSession:      "no-session",
	FallbackTooLarge:       "too-large",
}
