package raftdv

import (
	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/internal/engine"
	"github.com/raftdv/dv/ordered"
)

// Stored must be called for every Ready when its snapshot, entries and hard state are on stable storage, before raft is advanced,
// and before a member that does not lead sends the Ready's messages. It does nothing unless Config has QuorumReads, EarlyCommit,
// ConfirmLeader, Position, Claims or ProposalID.
func (t *Transport) Stored(rd *raft.Ready) {
	c := &t.cfg
	written := (c.QuorumReads || c.EarlyCommit || c.ConfirmLeader || c.LogPosition != nil || c.Audit) && (!raft.IsEmptySnap(rd.Snapshot) || len(rd.Entries) > 0)
	if !written && c.ProposalID == nil {
		return
	}
	t.driver.input(func(m *engine.Engine, now ordered.Instant) {
		if written {
			m.Stored(now, rd.Snapshot, rd.Entries)
		}
		m.Ready(now, rd)
	})
}
