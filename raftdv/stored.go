package raftdv

import (
	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/internal/engine"
	"github.com/raftdv/dv/ordered"
)

// Stored records that the snapshot, entries and hard state of a Ready are on stable storage. Call
// it for every Ready, before advancing raft and, at a member that is not the leader, before sending
// the Ready's messages. It does nothing unless Config sets QuorumReads, EarlyCommit, ConfirmLeader,
// LogPosition, Audit or ProposalID.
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
