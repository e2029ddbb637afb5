package transport

import (
	"time"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric/mesh/reach"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/health"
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
	// holdLimit is the longest time for which the arbiter withholds a received message from raft.
	holdLimit = 100 * time.Millisecond
	// warmUp is the period after startup during which this member is slower to suspect its leader.
	warmUp = 3 * time.Second
)

// initEngine creates the engine and loads its saved state. The ports must be open.
func (t *Transport) initEngine() error {
	if t.cfg.Audit {
		t.audit = t.newAudit()
	}
	if t.cfg.StrictAudit {
		if err := t.audit.CheckStrict(); err != nil {
			return err
		}
	}
	if err := t.driver.init(t.engineConfig()); err != nil {
		return err
	}

	t.files.readPeerPositions()
	t.rollbacks.setPosition()
	t.driver.checkData(t.driver.now())
	return t.loadLog()
}

func (t *Transport) engineConfig() engine.Config {
	views := barrier.Settings{
		Self:           t.self(),
		Incarnation:    t.incarnation,
		ExternalConfig: true, // Raft decides who the members are.
		NewMember:      true,
	}

	cfg := engine.Config{
		Self:            t.self(),
		Incarnation:     t.incarnation,
		Ports:           t.links.RouterPorts(),
		Rafthttp:        !t.cfg.RequireFabric,
		WarmUp:          warmUp,
		ElectionTimeout: t.cfg.ElectionTimeout,
		RaftTimeout:     t.cfg.ElectionTimeout,
		ProposalID:      t.cfg.ProposalID,
		QuorumReads:     t.cfg.QuorumReads,
		EarlyCommit:     t.cfg.EarlyCommit,
		Confirm:         t.cfg.ConfirmLeader,
		Audit:           t.cfg.Audit,
		Strict:          t.cfg.StrictAudit,
		DataCheck:       t.cfg.Data != nil,
		Recover:         t.cfg.Rollback == RollbackRecover,
		Ordered:         t.cfg.Delivery == DeliveryOrdered,
		Order: ordered.EndpointConfig{
			Settings:      ordered.Settings{Settings: views},
			Detector:      barrier.DetectorConfig{SuspectAfter: reach.SuspectAfter},
			Heartbeat:     t.cfg.Heartbeat,
			IdleHeartbeat: max(orderIdleBeat, t.cfg.Heartbeat),
			IdleAfter:     reach.WarmUpIdleAfter,
			StallAfter:    t.cfg.ElectionTimeout,
		},
	}
	if h := t.cfg.Health; h != nil {
		cfg.Health = &health.Config{
			Self:            t.self(),
			ElectionTimeout: t.cfg.ElectionTimeout,
			Transfers:       h.Transfers,
			Retries:         t.cfg.ProposalID != nil,
			Refuses:         h.Refuses,
		}
	}
	if t.audit != nil {
		cfg.SignEntries = t.audit.SignEntries
	}
	if t.cfg.skipWarmUp {
		cfg.WarmUp = 0
	}

	// The arbiter exists even with ElectionsOff, because SetElections can turn it on.
	if t.cfg.Members != nil {
		cfg.Links = &reach.LinkConfig{
			SuspectAfter:  reach.SuspectAfter,
			Heartbeat:     t.cfg.Heartbeat,
			IdleHeartbeat: orderIdleBeat,
		}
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
	return cfg
}
