package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// LogEnd returns the term and the index of the last entry in the directory of a member that is not running. It uses
// cfg.ID and cfg.Dir, and changes nothing. After a lost quorum, the survivor with the highest term, and then the
// highest index, is the one for [Recover].
func LogEnd(cfg Config) (term, index uint64, err error) {
	cfg = cfg.withDefaults()
	s, err := openSurvivor(&cfg)
	if err != nil {
		return 0, 0, fmt.Errorf("replica: %w", err)
	}

	index, _ = s.LastIndex() // A MemoryStorage does not fail.
	term, _ = s.Term(index)
	return term, index, s.close()
}

// Recover makes a member that is not running the only voter of a new cluster. cfg holds the member's present settings.
// Recover returns the new Network.ClusterID. That is random, so that neither the old members nor a second recovered
// survivor can connect. See the package comment for the other steps.
//
// Recover applies the member's whole log to machine, which must be empty and must not be used afterwards. That includes
// the commands that the member does not know to be committed, because they may have been acknowledged. If Recover is
// interrupted, call it again. If the directory has been recovered already, the error has its new ID.
func Recover[R any](cfg Config, machine StateMachine[R]) (clusterID uint64, err error) {
	cfg = cfg.withDefaults()
	s, err := openSurvivor(&cfg)
	if err != nil {
		return 0, fmt.Errorf("replica: %w", err)
	}

	clusterID = rand.Uint64N(maxRandomClusterID) + 1
	if err := errors.Join(recoverStorage(&cfg, s, machine, clusterID), s.close()); err != nil {
		return 0, fmt.Errorf("replica: recover %s: %w", cfg.Dir, err)
	}
	return clusterID, nil
}

// maxRandomClusterID keeps an ID exact in a configuration file whose parser takes all numbers for floating-point ones.
const maxRandomClusterID = 1 << 53

// openSurvivor is like openStorage, but requires a log.
func openSurvivor(cfg *Config) (*storage, error) {
	const advice = "name the directory of a member that has survived"
	if _, err := os.Stat(cfg.Dir); err != nil {
		return nil, fmt.Errorf("%w: %s", err, advice)
	}
	s, err := openStorage(cfg)
	if err != nil {
		return nil, err
	}

	if last, _ := s.LastIndex(); last == 0 {
		return nil, errors.Join(fmt.Errorf("%s has no log: %s", cfg.Dir, advice), s.close())
	}
	return s, nil
}

func recoverStorage[R any](cfg *Config, s *storage, machine StateMachine[R], clusterID uint64) error {
	if err := s.checkCluster(cfg); err != nil {
		return err
	}
	if err := replayAll(s, machine); err != nil {
		return err
	}
	if err := s.repair(); err != nil {
		return err
	}

	// The snapshot gets an index of its own, because its configuration is not that of any entry.
	last, _ := s.LastIndex()
	meta := &raftpb.SnapshotMetadata{
		Index:     new(last + 1),
		Term:      new(s.log.state.Term),
		ConfState: &raftpb.ConfState{Voters: []uint64{uint64(cfg.ID)}},
	}
	id, err := writeSnapshot(context.Background(), s.disk, meta, machine.Save())
	if err != nil {
		return err
	}

	s.log.state.Cluster = clusterID
	err = s.save(&raft.Ready{
		HardState: &raftpb.HardState{Term: meta.Term, Commit: meta.Index},
		Snapshot:  &raftpb.Snapshot{Metadata: meta, Data: binary.LittleEndian.AppendUint64(nil, id)},
	})
	if err != nil {
		return err
	}
	return os.RemoveAll(cfg.nodeDir(cfg.Network.ClusterID))
}

// replayAll restores the snapshot of s to machine, and applies all later commands.
func replayAll[R any](s *storage, machine StateMachine[R]) error {
	if err := s.restore(context.Background(), machine.Restore); err != nil {
		return err
	}

	first, _ := s.FirstIndex() // A MemoryStorage does not fail.
	last, _ := s.LastIndex()
	if last < first {
		return nil
	}
	entries, _ := s.Entries(first, last+1, math.MaxUint64)
	for _, e := range entries {
		if !hasCommand(e) {
			continue
		}
		_, command, err := decodeCommand(e)
		if err != nil {
			return err
		}
		machine.Apply(command)
	}
	return nil
}
