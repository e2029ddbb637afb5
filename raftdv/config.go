package raftdv

import (
	"cmp"
	"errors"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/base/errlist"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/retention"
	"github.com/raftdv/dv/internal/network"
	"github.com/raftdv/dv/internal/transport"
)

// Config holds the settings of a [Node] that raft.Config does not have. Network and Dir are
// required. The zero value of every other field selects its default.
type Config struct {
	// Network connects the members. Its Peers must include every member that this one knows of at
	// its first start. If TLS is set, it must authenticate both ends.
	//
	// As with etcd's rafthttp, whoever can connect to the listener can send raft messages, and can
	// thereby read and replace the replicated data. A removed member is refused under its own ID while
	// the cluster has a leader, but can claim another one for as long as its credentials are valid.
	//
	// A Node that has missed a configuration change must hear from a leader that it does not know. It
	// therefore accepts up to 16 unknown members, and dials the URLs that they announce; Network.Dial
	// can refuse those. They take no part in relays or in the audit, and are dropped within 5s if they
	// never respond. SECURITY.md has the details.
	//
	// If the leader may be silent for more than 1s (see SuspectAfter), the defaults of ControlTimeout and
	// AckTimeout grow in proportion, up to 4s.
	//
	// The audit verifies the signing keys that a member forwards for another one with TLS.RootCAs. It
	// accepts a key only from its owner if RootCAs is nil or verification is customized.
	Network mesh.Config
	// Dir is the directory for the Node's own files. It is created if necessary. It belongs to one
	// member, should be on the disk that holds raft's log, and must be kept for as long as that log.
	Dir string

	// Fallback lets a cluster switch between plain raft and Node one member at a time. The Node leaves the
	// messages for members that Network does not reach in Ready.Messages. The program sends them over its
	// own transport, and calls Step, ReportUnreachable and ReportSnapshot, all as with plain raft. Members
	// then need no URL, and the storage must not be a [SnapshotStreamer]. docs/library/node.md gives the
	// steps, and says which features wait for the last voter.
	Fallback bool

	// TickInterval is the duration of one raft tick, the unit of raft.Config.ElectionTick and
	// HeartbeatTick. The Node ticks itself. The default is 100ms.
	TickInterval time.Duration

	// DisableFastElections leaves the replacement of a failed leader to raft's timers. By default,
	// the members detect the failure and agree on one candidate, which requires an election timeout
	// (ElectionTick times TickInterval) of at least 300ms.
	DisableFastElections bool
	// SuspectAfter is the minimum silence after which this member suspects the leader. A leader
	// whose process has exited is replaced without this wait. The default and minimum is
	// MinSuspectAfter. If the election timeout exceeds 1s, the default is the election timeout.
	// Members wait longer in their first 3s, and while no request waits at a follower; see
	// docs/research/elections.md.
	SuspectAfter time.Duration

	// PlaceLeader makes a leader hand over to a healthy voter that has a higher LeaderPriority, or that has
	// been clearly nearer to a majority for a minute. It takes effect while all voters set it, and none sets
	// DisableFastElections or DisableRetry. See docs/design/elections.md#placement.
	PlaceLeader bool
	// LeaderPriority is this member's preference as the leader, from -100 to 100. It requires PlaceLeader.
	LeaderPriority int

	// DisableRetry passes proposals to raft once, so that they may be lost when the leader changes.
	// Set it if all proposals are valid only while their proposer leads, or use [Node.ProposeInTerm].
	// raft.Config.DisableProposalForwarding implies it.
	DisableRetry bool
	// RetryTimeout limits the retries of a proposal or read whose context has no deadline. The
	// default is 10s.
	RetryTimeout time.Duration

	// ConfChangeTimeout is how long after Advance the Node waits for the program to pass that
	// Ready's committed configuration changes to ApplyConfChange. After that the Node fails. The
	// default is 30s.
	ConfChangeTimeout time.Duration

	// MaxCatchUpBytes limits the entries that [Node.Compactable] keeps for followers, in addition to those
	// that the program keeps anyway. An entry counts as its data and 128 bytes. The limit must exceed what is
	// written while a snapshot is sent and installed. The default is 256 MiB.
	MaxCatchUpBytes uint64
	// CatchUpTimeout limits how long Compactable keeps entries for a follower that acknowledges none. The time
	// counts from the first call that keeps them, and starts again after the transfer of a snapshot. It must
	// exceed the time that the program takes to install a snapshot. The default is 1 minute.
	CatchUpTimeout time.Duration

	// QuorumReads lets a follower obtain a read index from a majority in one round trip, wherever
	// the leader is. Such a read trusts every voter to report the end of its log truthfully.
	QuorumReads bool
	// EarlyCommit lets followers determine on their own which entries are committed, so that a
	// write through a follower takes one round trip. It takes effect while all voters have it set.
	// The leader may then learn of a commit after a follower's client does, so being the leader
	// does not make a response current; only ReadIndex does.
	EarlyCommit bool

	// DisableRollbackDetection turns off the detection of members that restart with less state than they
	// had acknowledged, for example after a restore from backup. By default such a member is reported in
	// the log, the state and the metrics, and its Node fails with a *RollbackError where raft would panic.
	// Until it has caught up, it votes only for a candidate whose log is as good as that of every voter, so it
	// waits for the voters that are down. If one is lost for good, set this field until that voter is removed,
	// which gives up the entries that only it had.
	DisableRollbackDetection bool
	// Audit makes members sign their votes and log contents, and expose any member that sends
	// conflicting statements to different peers.
	Audit bool
	// OrderedDelivery delivers the appends, vote requests and leadership transfers of all members in one
	// global order, which [Node.Trace] shows. A leader's appends need no additional round trip for it. It
	// takes effect when all voters set it, and in a cluster whose log began with a snapshot, at the next
	// configuration change.
	OrderedDelivery bool

	// Registerer, if not nil, exports the node's metrics until it stops. They are named raftdv_*, and
	// their label "local" is the member's ID, so the members of a cluster can share a registry. A node
	// does not start if the registry already has the metrics of its ID.
	Registerer prometheus.Registerer
}

// MinSuspectAfter is the minimum value of Config.SuspectAfter, which is 50ms.
const MinSuspectAfter time.Duration = transport.MinSuspectAfter

const (
	defaultTickInterval      = 100 * time.Millisecond
	defaultConfChangeTimeout = 30 * time.Second
	defaultMaxCatchUpBytes   = 256 << 20
)

func (c Config) withDefaults(rc *raft.Config) Config {
	c.TickInterval = cmp.Or(c.TickInterval, defaultTickInterval)
	c.RetryTimeout = cmp.Or(c.RetryTimeout, defaultRetryTimeout)
	c.ConfChangeTimeout = cmp.Or(c.ConfChangeTimeout, defaultConfChangeTimeout)
	c.MaxCatchUpBytes = cmp.Or(c.MaxCatchUpBytes, defaultMaxCatchUpBytes)
	c.CatchUpTimeout = cmp.Or(c.CatchUpTimeout, retention.DefaultSilence)
	c.DisableRetry = c.DisableRetry || rc.DisableProposalForwarding
	return c
}

func (c *Config) electionTimeout(rc *raft.Config) time.Duration {
	return time.Duration(rc.ElectionTick) * c.TickInterval
}

// validate returns an error that lists every problem of c and rc, except for those that raft and
// the transport report themselves.
func (c *Config) validate(rc *raft.Config) error {
	var errs errlist.List
	errs.AddIf(c.Dir == "", "Config.Dir is empty: name a directory next to raft's log")
	errs.AddIf(min(c.TickInterval, c.RetryTimeout, c.ConfChangeTimeout, c.CatchUpTimeout) < 0,
		"TickInterval, RetryTimeout, ConfChangeTimeout or CatchUpTimeout is negative: "+
			"use a positive duration, or 0 for the default")
	errs.AddIf(!c.DisableFastElections && c.electionTimeout(rc) < transport.MinElectionTimeout,
		"the election timeout (ElectionTick times TickInterval) is %v, "+
			"so raft's own elections would interrupt fast ones: use at least %v, or set DisableFastElections",
		c.electionTimeout(rc), transport.MinElectionTimeout)

	errs.AddIf(c.LeaderPriority != 0 && !c.PlaceLeader,
		"LeaderPriority is set, but has no effect without PlaceLeader: set PlaceLeader at all voters")

	tlsErr := network.CheckMutualTLS(network.Config(c.Network))
	errs.AddIf(tlsErr != nil, "Network: %w", tlsErr)

	errs.AddIf(rc.Storage == nil, "raft.Config.Storage is nil: set it")
	errs.AddIf(rc.ReadOnlyOption != raft.ReadOnlySafe,
		"raft.Config.ReadOnlyOption is lease-based, but a new leader may be elected before a lease ends: "+
			"use ReadOnlySafe")
	errs.AddIf(rc.MaxSizePerMsg == 0 && rc.MaxCommittedSizePerReady == 0,
		"raft.Config.MaxSizePerMsg and MaxCommittedSizePerReady are 0, so raft would panic at the first commit: "+
			"set one, for example to 1 MiB")
	errs.AddIf(rc.AsyncStorageWrites,
		"raft.Config.AsyncStorageWrites is set, but the Node relies on Advance to learn what is stored: unset it")

	_, streams := rc.Storage.(SnapshotStreamer)
	errs.AddIf(c.Fallback && streams,
		"Fallback is set, but raft.Config.Storage is a SnapshotStreamer, whose snapshots plain raft cannot carry: "+
			"keep snapshots in raftpb.Snapshot.Data until Fallback is unset")

	return errors.Join(errs...)
}

// warn logs the settings that are valid, but may be unsafe.
func (c *Config) warn() { network.WarnAboutTLS(network.Config(c.Network)) }

// transport returns the transport's settings, except for the callbacks.
func (c *Config) transport(rc *raft.Config) transport.Config {
	t := transport.Config{
		Network:         c.Network,
		ElectionTimeout: c.electionTimeout(rc),
		PreVote:         rc.PreVote,
		CheckQuorum:     rc.CheckQuorum,
		OrderProposals:  true,
		ProposalQueue:   engine.MaxOrderedProposals,
		SuspectAfter:    c.SuspectAfter,
		Placement:       c.PlaceLeader,
		LeaderPriority:  c.LeaderPriority,
		LogDir:          c.Dir,
		QuorumReads:     c.QuorumReads,
		EarlyCommit:     c.EarlyCommit,
		Audit:           c.Audit,
		Registerer:      c.Registerer,
	}

	if !c.DisableFastElections {
		t.Elections = transport.ElectionsOn
	}
	if !c.DisableRetry {
		t.ProposalID = proposalID
	}
	if c.OrderedDelivery {
		t.Delivery = transport.DeliveryOrdered
	}
	return t
}
