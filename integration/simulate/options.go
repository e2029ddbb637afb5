package simulate

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/network/reach"
)

// Options selects the features of the simulated members.
type Options = engine.Options

// switches returns the features of o that are on by default, by name. A feature that --dv-disable accepts
// has the same name here.
func switches(o *Options) map[string]*bool {
	return map[string]*bool{
		"relays":             &o.Relays,
		"retry":              &o.Retries,
		"quorum-reads":       &o.QuorumReads,
		"early-commit":       &o.EarlyCommit,
		"rollback-detection": &o.RollbackDetection,
		"data-check":         &o.DataCheck,
		"leader-transfer":    &o.LeaderTransfer,
		"audit":              &o.Audit,
		"health":             &o.Health,
		"leases":             &o.Confirm,
	}
}

// FeatureNames returns the names that Config.Disable accepts, in alphabetical order.
func FeatureNames() []string { return slices.Sorted(maps.Keys(switches(new(Options)))) }

// Disable turns the named features off. It returns an error if a name is unknown.
func (c *Config) Disable(names ...string) error {
	features := switches(&c.Options)
	for _, name := range names {
		enabled, ok := features[name]
		if !ok {
			return fmt.Errorf("%q is unknown: list any of %s", name, strings.Join(FeatureNames(), ", "))
		}
		*enabled = false
	}

	c.Placement = c.Placement && c.LeaderTransfer
	return nil
}

// flags returns the flags of "raftdv-lab sim" that select the additional faults of c, and its departures
// from the defaults of etcd-dv.
func (c *Config) flags() string {
	flags := []string{fmt.Sprintf("--failovers=%d", c.Failovers)}
	addIf := func(departs bool, flag string) {
		if departs {
			flags = append(flags, flag)
		}
	}

	features := switches(&c.Options)
	disabled := slices.DeleteFunc(FeatureNames(), func(name string) bool { return *features[name] })

	addIf(c.Rollbacks > 0, fmt.Sprintf("--rollbacks=%d", c.Rollbacks))
	addIf(c.Elections != engine.Defaults().Elections, "--elections="+c.Elections.String())
	addIf(len(disabled) > 0, "--disable="+strings.Join(disabled, ","))
	addIf(c.Ordered, "--ordered")
	addIf(c.Strict, "--strict")
	addIf(c.Mixed, "--mixed")
	addIf(c.Overloads != DefaultOverloads, fmt.Sprintf("--overloads=%d", c.Overloads))
	return strings.Join(flags, " ")
}

// hasFastFollowers reports whether followers serve reads or writes without waiting for the leader.
func (c *Config) hasFastFollowers() bool { return c.QuorumReads || c.EarlyCommit }

// usesLeases reports whether the workload has the needs of etcd's leases: leaders regularly confirm their
// leadership, and some entries wait until no earlier leader can be confirmed. Experiments only write.
func (c *Config) usesLeases() bool { return c.Confirm && c.lab == nil }

// chooseOptions returns the options of the member's next process.
func (m *member) chooseOptions() Options {
	cfg := &m.c.cfg
	o := cfg.Options
	o.LeaderPriority = m.priority()

	if cfg.Mixed && m.rank == 0 {
		o.Retries = false
		o.QuorumReads = false
		o.EarlyCommit = false
	}
	if cfg.attack != nil && m.id == attackerID {
		o.Strict = false // An attacker has no use for signed entries.
	}
	if direct := cfg.hooks.direct; o.Ordered && direct != nil {
		o.Ordered = !direct(m)
	}
	return o
}

// engineConfig returns the configuration of the node's engine.
func (n *node) engineConfig() engine.Config {
	c := &n.c.cfg
	frameLimit := n.sim.Capabilities().MaxFrame
	process := engine.Process{
		Self:        n.m.id,
		Incarnation: n.inc,
		Ports: []reach.Fabric{
			directRoute: {Stream: true, MaxFrame: frameLimit},
			relayRoute:  {Relay: true, MaxFrame: frameLimit},
		},
		// Rafthttp needs the direct link too, so whatever falls back to it is lost.
		Rafthttp:     !c.library,
		ProposalID:   proposalID,
		SignEntries:  n.signEntries,
		KnowsMembers: c.Elections != election.Off || c.Relays || c.Health,
		ProbesDisk:   true,
		PreVote:      c.preVote(),
		CheckQuorum:  c.checkQuorum(),
		Timers:       engine.Timers{ElectionTimeout: c.electionTimeout()},
	}
	if c.lab != nil {
		process.Timers.SuspectAfter = c.lab.SuspectAfter
	}
	cfg := n.options.Config(process)
	if c.library {
		cfg.OrderProposals = true
		cfg.MaxRetryBytes = c.maxRetryBytes()
	}
	if c.usesLeases() {
		cfg.MayCommitEarly = func(e *raftpb.Entry) bool { return !isFenced(e) }
	}

	// The first processes of an experiment stand for members that have been running for a long time.
	if c.lab != nil && n.inc == 1 {
		cfg.WarmUp = 0
	}
	return cfg
}

// electionTimeout returns raft's election timeout.
func (c *Config) electionTimeout() time.Duration { return time.Duration(c.ticks()) * c.heartbeat() }

// announced returns the features in the node's handshakes.
func (n *node) announced() engine.Features {
	features := n.options.Features(true)
	if lab := n.c.cfg.lab; lab != nil {
		features.Rows = lab.RowAcks
	}
	return features
}
