package engine

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/health"
)

// maxLoggedTransfers is the number of transfers of leadership that a member remembers for its status.
const maxLoggedTransfers = 8

// A Motive says why leadership is transferred. It is zero if that is unknown.
type Motive struct {
	// Reason is one of the constants below, and Cause is set with ForHealth.
	Reason string
	Cause  health.Symptoms
}

// These are the reasons for a transfer. Members publish them in their status.
const (
	ForOperator = "operator"
	ForShutdown = "shutdown"
	ForPriority = "priority"
	ForDistance = "distance"
	ForHealth   = "health"
)

// A LoggedTransfer is an order to campaign for a term, which this member has given or received.
type LoggedTransfer struct {
	Term     uint64
	From, To fabric.MemberID
	Motive
}

// Log returns the latest transfers, oldest first. It is valid until the next input. No decision depends on it.
func (t *Transfers) Log() []LoggedTransfer { return t.log }

// logOrder records a MsgTimeoutNow. It replaces an earlier one for the same term, because raft repeats the order.
func (t *Transfers) logOrder(m *raftpb.Message, why Motive) {
	order := LoggedTransfer{Term: m.GetTerm() + 1, From: sender(m), To: addressee(m), Motive: why}
	t.log = slices.DeleteFunc(t.log, func(o LoggedTransfer) bool { return o.Term == order.Term })
	if len(t.log) == maxLoggedTransfers {
		t.log = slices.Delete(t.log, 0, 1)
	}
	t.log = append(t.log, order)
}

// motiveOfSender returns what a successor can tell about the motive behind a MsgTimeoutNow. That includes a
// shutdown, after which nobody can ask the old leader.
func (t *Transfers) motiveOfSender(m *raftpb.Message) Motive {
	monitor := t.successors.monitor
	switch {
	case string(m.GetContext()) == chosenContext:
		return Motive{Reason: ForOperator}
	case monitor != nil && monitor.Prospect(sender(m)).Stopping:
		return Motive{Reason: ForShutdown}
	}
	return Motive{}
}
