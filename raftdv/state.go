package raftdv

import (
	"net/http"

	"github.com/raftdv/dv/internal/transport"
)

// State describes a member's transport and its peers. It contains no keys and no message contents,
// and can be encoded as JSON. Member and cluster IDs are in hexadecimal.
type State = transport.State

// These types are the parts of a [State].
type (
	// PeerState describes a peer and the route to it.
	PeerState = transport.PeerState
	// LinkState describes the link to a peer over one fabric.
	LinkState = transport.LinkState
	// LaneState describes one queue of a link.
	LaneState = transport.LaneState
	// FabricState describes a fabric of this member.
	FabricState = transport.FabricState
	// RelayState describes the connections that this member relays for others.
	RelayState = transport.RelayState
	// ElectionState describes this member's part in fast elections.
	ElectionState = transport.ElectionState
	// LastElection describes the most recent election.
	LastElection = transport.LastElection
	// FollowerState counts early commits and quorum reads.
	FollowerState = transport.FollowerState
	// OrderState describes ordered delivery.
	OrderState = transport.OrderState
	// RollbackState describes a member's most recent disk rollback.
	RollbackState = transport.RollbackState
	// LogPosition is a member's term and the last entry on its disk.
	LogPosition = transport.LogPosition
	// AuditState describes the audit of the other members.
	AuditState = transport.AuditState
	// AuditReport is a finding about one member.
	AuditReport = transport.AuditReport
	// AuditVerdict is the kind of an AuditReport.
	AuditVerdict = transport.AuditVerdict
)

// The names of fabrics, for Network.Fabrics and in a [State].
const (
	// FabricUDP carries encrypted datagrams.
	FabricUDP = transport.FabricUDP
	// FabricStream uses the connections to the members' URLs.
	FabricStream = transport.FabricStream
	// FabricVerbs uses RDMA. It requires a binary built with the verbs tag.
	FabricVerbs = transport.FabricVerbs
	// FabricRelay is the route to a peer through other members. It cannot be listed in
	// Network.Fabrics.
	FabricRelay = transport.FabricRelay
)

// An Event reports a change in a member's transport. Exactly one of its pointer fields is set.
type Event = transport.Event

// These types are the parts of an [Event].
type (
	// A RouteEvent reports that messages to a peer now use a different fabric.
	RouteEvent = transport.RouteEvent
	// A LinkEvent reports that a link has come up or gone down.
	LinkEvent = transport.LinkEvent
	// An ActivityEvent reports that a peer has started or stopped responding.
	ActivityEvent = transport.ActivityEvent
	// An ElectionEvent reports a step of an election.
	ElectionEvent = transport.ElectionEvent
	// A ViewEvent reports a new list of the members that take part in ordered delivery.
	ViewEvent = transport.ViewEvent
	// A RollbackEvent reports a disk rollback or a step in the recovery from it.
	RollbackEvent = transport.RollbackEvent
)

// State returns the current state of the node's transport.
func (n *Node) State() State { return n.transport.State() }

// States returns the states of all members that run in this process, sorted by member ID.
func States() []State { return transport.States() }

// LastEvent returns the number of the most recent event in this process, or 0 if there has been
// none.
func LastEvent() uint64 { return transport.LastEvent() }

// EventsAfter returns the events in this process whose Number exceeds number, oldest first. Only the
// last 1024 are retained, and missed counts those that are gone. changed is closed at the next
// event.
func EventsAfter(number uint64) (events []Event, missed uint64, changed <-chan struct{}) {
	return transport.EventsAfter(number)
}

// DebugPath is the conventional URL path for [DebugHandler].
const DebugPath = transport.DebugPath

// DebugHandler returns a handler that serves [States] as JSON. It performs no access control, so
// serve it only to callers that may know the members' addresses.
func DebugHandler() http.Handler { return transport.DebugHandler() }
