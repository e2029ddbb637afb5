package engine

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/health"
	"github.com/raftdv/dv/internal/core/placement"
	"github.com/raftdv/dv/internal/network/reach"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// Options selects the features of a member. The zero value leaves raft unassisted. The transport and the
// simulator both derive their Config from Options, so that the simulator tests what users run.
type Options struct {
	// Elections is the mode that the caller passes to Engine.SetMode.
	Elections election.Mode
	// Relays means that the caller connects to a peer through other members when the router asks for it.
	Relays bool
	// Retries enables Config.ProposalID.
	Retries bool
	// Health enables Config.Health. LeaderTransfer and Drain say whether the caller moves leadership and
	// clients away from an impaired member.
	Health         bool
	LeaderTransfer bool
	Drain          bool
	// Placement enables Config.Placement, if Retries is set too. LeaderPriority is this member's.
	Placement      bool
	LeaderPriority int

	// Config documents these fields.
	RollbackDetection bool
	QuorumReads       bool
	EarlyCommit       bool
	EarlyAnswers      bool
	Confirm           bool
	Audit             bool
	Strict            bool
	DataCheck         bool
	Ordered           bool
}

// Defaults returns the options of an etcd-dv that is started without flags. The simulator and the
// experiments start from them too.
func Defaults() Options {
	return Options{
		Elections:         election.On,
		Relays:            true,
		RollbackDetection: true,
		Retries:           true,
		Health:            true,
		LeaderTransfer:    true,
		Placement:         true,
		QuorumReads:       true,
		EarlyCommit:       true,
		Confirm:           true,
		Audit:             true,
		DataCheck:         true,
	}
}

// A Process describes the process in which an engine runs.
type Process struct {
	// Config documents these fields.
	Self        fabric.MemberID
	Incarnation uint64
	Ports       []reach.Fabric
	Rafthttp    bool
	ProposalID  func(*raftpb.Entry) uint64
	SignEntries func(term uint64, entries []*raftpb.Entry) []byte

	// KnowsMembers means that the caller calls Engine.SetMembers, which elections and relays require.
	KnowsMembers bool
	// ProbesDisk means that the caller answers Output.ProbeDisk.
	ProbesDisk bool
	// PreVote and CheckQuorum must match raft.Config.
	PreVote     bool
	CheckQuorum bool
	Timers      Timers
}

// Config returns the configuration of an engine that runs in p.
func (o Options) Config(p Process) Config {
	cfg := Config{
		Self:              p.Self,
		Incarnation:       p.Incarnation,
		Ports:             p.Ports,
		Rafthttp:          p.Rafthttp,
		SignEntries:       p.SignEntries,
		RollbackDetection: o.RollbackDetection,
		QuorumReads:       o.QuorumReads,
		EarlyCommit:       o.EarlyCommit,
		EarlyAnswers:      o.EarlyAnswers,
		Confirm:           o.Confirm,
		Audit:             o.Audit,
		Strict:            o.Strict,
		DataCheck:         o.DataCheck,
		Ordered:           o.Ordered,
	}
	cfg.Order.Settings.Settings = viewchange.Settings{
		Self:           p.Self,
		Incarnation:    p.Incarnation,
		ExternalConfig: true, // Raft decides who the members are.
		NewMember:      true,
	}

	if o.Retries {
		cfg.ProposalID = p.ProposalID
	}
	if o.Health {
		cfg.Health = &health.Config{
			Self:            p.Self,
			ElectionTimeout: p.Timers.ElectionTimeout,
			Transfers:       o.LeaderTransfer,
			Retries:         o.Retries,
			Refuses:         o.Drain,
		}
	}

	// The arbiter exists even if elections are off, because SetMode can turn them on.
	if p.KnowsMembers {
		cfg.Links = new(reach.LinkConfig)
		cfg.Elections = &election.Config{
			Self:        p.Self,
			ProbesDisk:  p.ProbesDisk,
			PreVote:     p.PreVote,
			CheckQuorum: p.CheckQuorum,
		}
	}

	// Raft drops proposals during a transfer.
	if o.Placement && o.Retries && p.KnowsMembers {
		cfg.Placement = &placement.Config{Priority: o.LeaderPriority, ElectionTimeout: p.Timers.ElectionTimeout}
	}

	p.Timers.apply(&cfg)
	return cfg
}

// Features returns what a member announces in its handshakes. certified says whether a certificate vouches
// for its signing key.
func (o Options) Features(certified bool) Features {
	return Features{
		Rows:         true,
		Native:       true,
		QuorumReads:  o.QuorumReads,
		EarlyCommit:  o.EarlyCommit,
		EarlyAnswers: o.EarlyAnswers,
		Confirms:     o.Confirm,
		Attempts:     o.Retries,
		Rollback:     o.RollbackDetection,
		Audit:        o.Audit,
		Strict:       o.Strict,
		SignsEntries: o.Audit && certified,
		Ordered:      o.Ordered,
	}
}
