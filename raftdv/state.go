package raftdv

import "github.com/raftdv/dv/raftdv/status"

// State returns the current state of the node's transport. [status.DebugHandler] serves it over HTTP.
func (n *Node) State() status.Member { return n.transport.State() }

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
