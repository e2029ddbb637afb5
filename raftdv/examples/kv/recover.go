package main

import (
	"fmt"
	"math"
	"math/rand/v2"
	"os"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// recoverMember makes a stopped member the only voter of a new cluster, and returns that cluster's ID. It is for a
// cluster whose majority is lost for good; see "Recovering from a lost quorum" in the comment of package raftdv.
func recoverMember(o options) (clusterID uint64, err error) {
	if _, err := os.Stat(o.logFile()); err != nil {
		return 0, fmt.Errorf("%w: pass the --dir of a member that has survived", err)
	}
	m, err := openMember(o)
	if err != nil {
		return 0, err
	}
	defer m.log.db.Close()

	if err := m.rewriteLog(); err != nil {
		return 0, fmt.Errorf("rewrite the log: %w", err)
	}
	if err := os.RemoveAll(o.nodeDir()); err != nil {
		return 0, err
	}

	// The Node records the new ID, and then refuses to start with the old one, which would admit the old members.
	m.network.ClusterID = rand.Uint64()
	node, err := m.startNode()
	if err != nil {
		return 0, err
	}
	node.Stop()
	return m.network.ClusterID, nil
}

// rewriteLog replaces the whole log with a snapshot in which this member is the only voter.
func (m *member) rewriteLog() error {
	// The entries beyond the commit index count too, because they may have been acknowledged.
	last, _ := m.log.LastIndex() // A MemoryStorage does not fail.
	if last > m.applied {
		entries, err := m.log.Entries(m.applied+1, last+1, math.MaxUint64)
		if err != nil {
			return err
		}
		for _, e := range entries {
			if e.GetType() != raftpb.EntryNormal {
				continue
			}
			if err := m.applyEntry(e); err != nil {
				return err
			}
		}
	}

	// The snapshot gets an index of its own, because the storage accepts only a newer one.
	hard, _, _ := m.log.InitialState()
	index, term := last+1, hard.GetTerm()
	return m.log.save(&raft.Ready{
		HardState: &raftpb.HardState{Term: &term, Commit: &index},
		Snapshot: &raftpb.Snapshot{
			Data: encode(m.store),
			Metadata: &raftpb.SnapshotMetadata{
				Index:     &index,
				Term:      &term,
				ConfState: &raftpb.ConfState{Voters: []uint64{m.id}},
			},
		},
	})
}
