package raftdv

import (
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv/status"
)

// State returns the current state of the node's transport. [status.DebugHandler] serves it over HTTP.
func (n *Node) State() status.Member {
	s := n.transport.State()
	h := s.Health

	switch {
	case n.Err() != nil:
		// A program may go on serving the state, but the health is no longer updated.
		s.Health = &status.Health{Node: true, Members: []status.MemberHealth{}}
	case h.Leader == s.Member:
		// A single voter sends no message from which the transport could tell its role and term.
		h.Leader = fabric.MemberID(n.leader.Load().id)
		h.Term = n.term.Load()
	}
	return s
}

// LastEvent returns the number of the node's most recent event, or 0 if there has been none.
func (n *Node) LastEvent() uint64 { return n.transport.LastEvent() }

// EventsAfter returns the node's events whose Number exceeds number, oldest first. Only the last 1024
// are retained, and missed counts those that are gone. changed is closed at the next event.
func (n *Node) EventsAfter(number uint64) (events []status.Event, missed uint64, changed <-chan struct{}) {
	return n.transport.EventsAfter(number)
}

// SetElections switches fast elections "on" or "off" until the node stops. With "observe", the node
// reports whom it would nominate, but leaves elections to raft's timers.
func (n *Node) SetElections(mode string) error { return n.transport.SetElections(mode) }
