package etcdhook

import (
	"slices"

	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/transport"
)

// A Feature is a part of etcd-dv that is on unless [Settings.Disable] lists it.
type Feature string

const (
	// Relays lets members that cannot reach each other communicate through a third member.
	Relays Feature = "relays"
	// Retry makes the server retry requests that are lost in a leader change.
	Retry Feature = "retry"
	// QuorumReads lets a member serve linearizable reads by asking a majority instead of the leader's raft.
	QuorumReads Feature = "quorum-reads"
	// EarlyCommit lets a follower commit writes of keys that a majority has stored, without waiting for the
	// leader's announcement, so that reads and watches see them sooner. It takes effect only while all voters use it.
	EarlyCommit Feature = "early-commit"
	// ApplyAhead lets a member apply committed writes of keys while it syncs later entries. It takes effect
	// only together with EarlyCommit.
	ApplyAhead Feature = "apply-ahead"
	// WALZeroFill fills WAL segments with zeros before they are used.
	WALZeroFill Feature = "wal-zero-fill"
	// BatchRevocations keeps the revocation of a lease from forcing a database commit.
	BatchRevocations Feature = "batch-revocations"
	// LeaseInheritance makes leases keep their remaining time through the changes of leader that stock etcd
	// would not have had.
	LeaseInheritance Feature = "lease-inheritance"
	// GRPCTuning serves client calls with reused goroutines, larger stacks and fixed flow-control windows, and those
	// of grpc-go with gRPC's own server even on a TLS port that also serves HTTP.
	GRPCTuning Feature = "grpc-tuning"
	// DataCheck makes the member check its records and compare its keys with its peers'.
	DataCheck Feature = "data-check"
	// LeaderTransfer makes a leader pass leadership on if its disk is slow or its data is damaged, and with
	// [Settings.Drain] before a defragmentation. [Settings.PlaceLeader] has no effect without it.
	LeaderTransfer Feature = "leader-transfer"
	// RollbackDetection reports a member whose data directory was rolled back or restored. That member
	// exits if raft would panic, or if a majority agrees on other data.
	RollbackDetection Feature = "rollback-detection"
)

var knownFeatures = []Feature{
	Relays, Retry, QuorumReads, EarlyCommit, ApplyAhead, WALZeroFill, BatchRevocations, GRPCTuning, DataCheck,
	LeaderTransfer, LeaseInheritance, RollbackDetection,
}

// Uses reports whether f is on. It does not consider the mode.
func (s Settings) Uses(f Feature) bool { return !slices.Contains(s.Disable, f) }

// engineOptions returns the defaults of the protocol, with the departures that s asks for. s must be valid
// and have its defaults filled in.
func (s Settings) engineOptions() engine.Options {
	o := engine.Defaults()
	o.Relays = o.Relays && s.Uses(Relays)
	o.Retries = o.Retries && s.Uses(Retry)
	o.QuorumReads = o.QuorumReads && s.Uses(QuorumReads)
	o.EarlyCommit = o.EarlyCommit && s.Uses(EarlyCommit)
	o.DataCheck = o.DataCheck && s.Uses(DataCheck)
	o.LeaderTransfer = o.LeaderTransfer && s.Uses(LeaderTransfer)
	o.Placement = o.LeaderTransfer && s.placeLeader
	o.LeaderPriority = s.LeaderPriority
	o.RollbackDetection = o.RollbackDetection && s.Uses(RollbackDetection)

	o.Elections, _ = transport.ParseElectionMode(string(s.Elections)) // Validate has checked the name.
	o.Ordered = s.Delivery == transport.DeliveryOrdered.String()
	o.EarlyAnswers = o.EarlyCommit && s.EarlyAnswers == SwitchOn
	o.Drain = s.Drain == SwitchOn
	o.Audit = s.Audit != SwitchOff
	o.Strict = s.Audit == AuditStrict
	return o
}
