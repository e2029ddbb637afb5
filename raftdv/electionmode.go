package raftdv

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/election"
)

// An ElectionMode selects whether the transport arbitrates elections. It is a small integer whose
// String method returns "off", "observe" or "on". The zero value is ElectionsOff.
type ElectionMode = election.Mode

// The election modes.
const (
	// ElectionsOff leaves elections to raft's own timers.
	ElectionsOff ElectionMode = election.Off
	// ElectionsObserve runs the arbiter and reports its decisions, but does not act on them.
	ElectionsObserve ElectionMode = election.Observe
	// ElectionsOn lets the arbiter detect a failed leader and choose the next candidate.
	ElectionsOn ElectionMode = election.On
)

// ParseElectionMode returns the mode named "off", "observe" or "on".
func ParseElectionMode(s string) (ElectionMode, error) { return election.ParseMode(s) }

// Members is a cluster configuration that raft has applied. See Config.Members.
type Members struct {
	// Voters holds the voters of the current configuration, or of the incoming half of a joint one.
	Voters []fabric.MemberID
	// Outgoing holds the voters of the outgoing half of a joint configuration. A member may be in
	// both Voters and Outgoing.
	Outgoing []fabric.MemberID
	// Learners holds the members that replicate the log but do not vote.
	Learners []fabric.MemberID
	// Epoch identifies the configuration. It must increase with every change and be the same at all
	// members; the index of the entry that made the change is a suitable value. Zero means unknown.
	// Views require Epoch, but elections do not.
	Epoch uint64
	// Applied is a log index up to which the configuration includes all changes. Read the applied
	// index first and the configuration afterwards. Zero means unknown. Quorum reads, early commit
	// and leader confirmation require Applied.
	Applied uint64
}

// MembersOf converts a configuration as returned by raft.Node.ApplyConfChange or stored in a
// snapshot. The caller sets Epoch and Applied.
func MembersOf(c *raftpb.ConfState) Members {
	m := election.MembersOf(c)
	return Members{Voters: m.Voters, Outgoing: m.Outgoing, Learners: m.Learners}
}

// internal converts m to the engine's type.
func (m Members) internal() election.Members {
	return election.Members{Voters: m.Voters, Outgoing: m.Outgoing, Learners: m.Learners, Epoch: m.Epoch, Applied: m.Applied}
}
