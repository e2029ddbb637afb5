package main

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"

	bolt "go.etcd.io/bbolt"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// openSurvivor is like openMember, but creates no log.
func openSurvivor(o options) (*member, error) {
	if _, err := os.Stat(o.logFile()); err != nil {
		return nil, fmt.Errorf("%w: pass the --dir of a member that has survived", err)
	}
	return openMember(o)
}

// logEnd returns the position of the last entry in the log of a stopped member.
func logEnd(o options) (term, index uint64, err error) {
	m, err := openSurvivor(o)
	if err != nil {
		return 0, 0, err
	}
	defer m.log.db.Close()

	index, _ = m.log.LastIndex() // A MemoryStorage does not fail.
	term, err = m.log.Term(index)
	return term, index, err
}

// recoverMember makes a stopped member the only voter of a new cluster, and returns that cluster's ID. It is for a
// cluster whose majority is lost for good; see "Recovering from a lost quorum" in the comment of package raftdv.
func recoverMember(o options) (clusterID uint64, err error) {
	m, err := openSurvivor(o)
	if err != nil {
		return 0, err
	}
	defer m.log.db.Close()

	if old, ok := m.log.owner(); ok && old.Member != o.id {
		return 0, fmt.Errorf("%s belongs to member %d: correct --id", o.dir, old.Member)
	}

	// The old members do not know the new ID, so they cannot join the new cluster or overwrite its log.
	clusterID = rand.Uint64()
	if err := m.rewriteLog(owner{Member: o.id, Cluster: clusterID}); err != nil {
		return 0, fmt.Errorf("rewrite the log: %w", err)
	}
	return clusterID, os.RemoveAll(o.nodeDir())
}

// rewriteLog replaces the whole log with a snapshot in which this member is the only voter. In the same transaction,
// it records the log's new owner.
func (m *member) rewriteLog(newOwner owner) error {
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
	rd := &raft.Ready{
		HardState: &raftpb.HardState{Term: &term, Commit: &index},
		Snapshot: &raftpb.Snapshot{
			Data: encode(m.store),
			Metadata: &raftpb.SnapshotMetadata{
				Index:     &index,
				Term:      &term,
				ConfState: &raftpb.ConfState{Voters: []uint64{m.id}},
			},
		},
	}
	return m.log.db.Update(func(tx *bolt.Tx) error { return errors.Join(m.log.write(tx, rd), newOwner.put(tx)) })
}
