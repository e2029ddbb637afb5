package transport

import "github.com/raftdv/dv/internal/core/engine"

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

	t.files.readWindow()
	t.files.readPeerPositions()
	t.rollbacks.setPosition()
	t.driver.checkData(t.driver.now())
	return t.loadLog()
}

// EngineOptions returns the features that c enables.
func (c Config) EngineOptions() engine.Options {
	return engine.Options{
		Elections:         c.Elections,
		Relays:            !c.Network.DisableRelays,
		RollbackDetection: c.LogPosition != nil && !c.IgnoreRollbacks,
		Retries:           c.ProposalID != nil,
		Health:            c.Health != nil,
		LeaderTransfer:    c.Health != nil && c.Health.Transfers,
		Drain:             c.Health != nil && c.Health.Refuses,
		Placement:         c.Placement,
		LeaderPriority:    c.LeaderPriority,
		QuorumReads:       c.QuorumReads,
		EarlyCommit:       c.EarlyCommit,
		EarlyAnswers:      c.EarlyAnswers,
		Confirm:           c.ConfirmLeader,
		Audit:             c.Audit,
		Strict:            c.StrictAudit,
		DataCheck:         c.DataCheck != nil,
		Ordered:           c.Delivery == DeliveryOrdered,
	}
}

func (t *Transport) engineConfig() engine.Config {
	process := engine.Process{
		Self:         t.self(),
		Incarnation:  t.incarnation,
		Ports:        t.links.RouterPorts(),
		Rafthttp:     !t.cfg.RequireFabric,
		ProposalID:   t.cfg.ProposalID,
		KnowsMembers: t.cfg.Members != nil,
		ProbesDisk:   t.cfg.LogDir != "",
		PreVote:      t.cfg.PreVote,
		CheckQuorum:  t.cfg.CheckQuorum,
		Timers:       t.cfg.timers(),
	}
	if t.audit != nil {
		process.SignEntries = t.audit.SignEntries
	}

	cfg := t.cfg.EngineOptions().Config(process)
	cfg.OrderProposals = t.cfg.OrderProposals
	cfg.MaxRetryBytes = t.cfg.MaxRetryBytes
	cfg.MayCommitEarly = t.cfg.MayCommitEarly
	cfg.Abandoned = t.cfg.Abandoned
	cfg.Fallback = t.cfg.SendByProgram != nil
	cfg.DropTransferRequests = t.cfg.DropTransferRequests
	if bulk := t.links.Bulk(); bulk != nil {
		cfg.BulkPort = bulk.Index
	}
	if cfg.Elections != nil {
		cfg.Elections.Uniform = t.excludesStock()
	}
	if t.cfg.skipWarmUp {
		cfg.WarmUp = 0
	}
	return cfg
}
