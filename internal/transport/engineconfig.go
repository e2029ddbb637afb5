package transport

import (
	"time"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric/mesh/reach"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/ordered"
)

const (
	// orderIdleBeat is the heartbeat interval of link tracking and ordered delivery in an idle
	// cluster. It is longer than idleBeat, so that the election heartbeats come first and make
	// these unnecessary.
	orderIdleBeat = idleBeat * 6 / 5
	// idleBeat is the heartbeat interval of a member that no peer is waiting for. It is long
	// because every heartbeat wakes all peers. Such a member is suspected after three missed
	// heartbeats.
	idleBeat = 10 * reach.SuspectAfter / 3
	// holdLimit is the longest time for which the election state machine withholds a received
	// message from raft.
	holdLimit = 100 * time.Millisecond
	// warmUp is the period after startup during which this member is slower to suspect its leader.
	warmUp = 3 * time.Second
)

// initEngine creates the engine and loads its saved state. The ports must be open.
func (t *Transport) initEngine() error {
	cfg := engine.Config{
		Self:            t.self(),
		Incarnation:     t.incarnation,
		Rafthttp:        !t.cfg.RequireFabric,
		WarmUp:          warmUp,
		ElectionTimeout: t.cfg.ElectionTimeout,
		Recover:         t.cfg.Rollback == RollbackRecover,
		Order: ordered.EndpointConfig{
			Settings:      ordered.Settings{Settings: barrier.Settings{Self: t.self(), Incarnation: t.incarnation, ExternalConfig: true, NewMember: true}},
			Detector:      barrier.DetectorConfig{SuspectAfter: reach.SuspectAfter},
			Heartbeat:     t.cfg.Heartbeat,
			IdleHeartbeat: max(orderIdleBeat, t.cfg.Heartbeat),
			IdleAfter:     reach.WarmUpIdleAfter,
			StallAfter:    t.cfg.ElectionTimeout,
		},
	}
	cfg.Ports = t.links.RouterPorts()
	if t.cfg.skipWarmUp {
		cfg.WarmUp = 0
	}
	cfg.RaftTimeout = t.cfg.ElectionTimeout
	cfg.ProposalID = t.cfg.ProposalID
	cfg.QuorumReads = t.cfg.QuorumReads
	cfg.EarlyCommit = t.cfg.EarlyCommit
	cfg.Confirm = t.cfg.ConfirmLeader
	if cfg.Audit = t.cfg.Audit; cfg.Audit {
		t.audit = t.newAudit()
	}
	if t.cfg.Members != nil {
		cfg.Links = &reach.LinkConfig{SuspectAfter: reach.SuspectAfter, Heartbeat: t.cfg.Heartbeat, IdleHeartbeat: orderIdleBeat}
	}
	if t.cfg.Members != nil {
		cfg.Elections = &election.Config{
			Self:          t.self(),
			SuspectAfter:  reach.SuspectAfter,
			Hold:          holdLimit,
			IdleBeat:      idleBeat,
			LeaderTimeout: t.cfg.leaderTimeout(),
			ProbesDisk:    t.cfg.LogDir != "",
			StallAfter:    t.cfg.ElectionTimeout,
			Backoff:       t.cfg.ElectionTimeout,
			PreVote:       t.cfg.PreVote,
			CheckQuorum:   t.cfg.CheckQuorum,
		}
	}
	if err := t.driver.init(cfg); err != nil {
		return err
	}
	t.files.readPeerPositions()
	t.rollbacks.setPosition()
	return nil
}
