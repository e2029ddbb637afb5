package transport

import (
	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric/mesh/reach"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/health"
	"github.com/raftdv/dv/ordered"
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
		ElectionTimeout: t.cfg.ElectionTimeout,
		ProposalID:      t.cfg.ProposalID,
		QuorumReads:     t.cfg.QuorumReads,
		EarlyCommit:     t.cfg.EarlyCommit,
		Confirm:         t.cfg.ConfirmLeader,
		Audit:           t.cfg.Audit,
		Strict:          t.cfg.StrictAudit,
		DataCheck:       t.cfg.Data != nil,
		Recover:         t.cfg.Rollback == RollbackRecover,
		Ordered:         t.cfg.Delivery == DeliveryOrdered,
		Order:           ordered.EndpointConfig{Settings: ordered.Settings{Settings: views}},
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

	// The arbiter exists even with ElectionsOff, because SetElections can turn it on.
	if t.cfg.Members != nil {
		cfg.Links = new(reach.LinkConfig)
		cfg.Elections = &election.Config{
			Self:        t.self(),
			ProbesDisk:  t.cfg.LogDir != "",
			PreVote:     t.cfg.PreVote,
			CheckQuorum: t.cfg.CheckQuorum,
		}
	}

	t.cfg.timers().Apply(&cfg)
	if t.cfg.skipWarmUp {
		cfg.WarmUp = 0
	}
	return cfg
}
