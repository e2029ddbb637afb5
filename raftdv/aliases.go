package raftdv

import "github.com/raftdv/dv/internal/transport"

// These names are defined by the transport.
type (
	AuditVerdict   = transport.AuditVerdict
	AuditState     = transport.AuditState
	AuditReport    = transport.AuditReport
	Config         = transport.Config
	ElectionMode   = transport.ElectionMode
	ElectionState  = transport.ElectionState
	LastElection   = transport.LastElection
	ElectionEvent  = transport.ElectionEvent
	Event          = transport.Event
	RouteEvent     = transport.RouteEvent
	LinkEvent      = transport.LinkEvent
	ActivityEvent  = transport.ActivityEvent
	ViewEvent      = transport.ViewEvent
	Members        = transport.Members
	Delivery       = transport.Delivery
	OrderedMessage = transport.OrderedMessage
	OrderState     = transport.OrderState
	Proposal       = transport.Proposal
	StateMachine   = transport.StateMachine
	RollbackMode   = transport.RollbackMode
	RollbackError  = transport.RollbackError
	RollbackState  = transport.RollbackState
	LogPosition    = transport.LogPosition
	RollbackEvent  = transport.RollbackEvent
	State          = transport.State
	RelayState     = transport.RelayState
	FollowerState  = transport.FollowerState
	FabricState    = transport.FabricState
	PeerState      = transport.PeerState
	LinkState      = transport.LinkState
	LaneState      = transport.LaneState
	Transport      = transport.Transport
)

// These names are defined by the transport.
const (
	VerdictExposed     = transport.VerdictExposed
	VerdictQuarantined = transport.VerdictQuarantined
	VerdictReleased    = transport.VerdictReleased
	MinSuspectAfter    = transport.MinSuspectAfter
	FabricShm          = transport.FabricShm
	FabricVerbs        = transport.FabricVerbs
	FabricUDP          = transport.FabricUDP
	FabricStream       = transport.FabricStream
	ElectionsOff       = transport.ElectionsOff
	ElectionsObserve   = transport.ElectionsObserve
	ElectionsOn        = transport.ElectionsOn
	DeliveryDirect     = transport.DeliveryDirect
	DeliveryOrdered    = transport.DeliveryOrdered
	FabricRelay        = transport.FabricRelay
	DebugPath          = transport.DebugPath
	StatePath          = transport.StatePath
	RollbackDetect     = transport.RollbackDetect
	RollbackRecover    = transport.RollbackRecover
	RollbackOff        = transport.RollbackOff
)

// These names are defined by the transport.
var (
	KnownFabrics      = transport.KnownFabrics
	DefaultFabrics    = transport.DefaultFabrics
	ValidateShmDir    = transport.ValidateShmDir
	ErrCannotConfirm  = transport.ErrCannotConfirm
	ParseElectionMode = transport.ParseElectionMode
	LastEvent         = transport.LastEvent
	EventsAfter       = transport.EventsAfter
	MembersOf         = transport.MembersOf
	ParseDelivery     = transport.ParseDelivery
	States            = transport.States
	SetAllElections   = transport.SetAllElections
	DebugHandler      = transport.DebugHandler
	ErrMemberRemoved  = transport.ErrMemberRemoved
)
