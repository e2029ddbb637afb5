package replica

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"os"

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
// Recover applies the member's whole log to machine, which is what [Open] would get. That includes the commands that
// the member does not know to be committed, because they may have been acknowledged. Only a [DurableMachine] may be
// used afterwards. If Recover is interrupted, call it again. If the directory has been recovered already, the error has
// its new ID.
func Recover[R any](cfg Config, machine StateMachine[R]) (clusterID uint64, err error) {
	cfg = cfg.withDefaults()
	s, err := openSurvivor(&cfg)
	if err != nil {
		return 0, fmt.Errorf("replica: %w", err)
	}

	err = guard("the state machine", func() (err error) {
		clusterID, err = recoverStorage(&cfg, s, machine)
		return err
	})
	if err := errors.Join(err, s.close()); err != nil {
		return 0, fmt.Errorf("replica: recover %s: %w", cfg.Dir, err)
	}
	return clusterID, nil
}

func newClusterID() uint64 { return rand.Uint64N(maxRandomClusterID) + 1 }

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

func recoverStorage[R any](cfg *Config, s *storage, machine StateMachine[R]) (clusterID uint64, err error) {
	if err := s.checkCluster(cfg); err != nil {
		return 0, err
	}

	// The snapshot gets an index of its own, because its configuration is not that of any entry.
	last, _ := s.LastIndex()
	end := position{cluster: newClusterID(), term: s.log.state.Term, index: last + 1}

	var write func(io.Writer) error
	if durable, ok := machine.(DurableMachine[R]); ok {
		end, err = recoverDurable(s, durable, end)
	} else if err = replayAll(s, machine); err == nil {
		write, err = capture(machine)
	}
	if err != nil {
		return 0, err
	}

	if err := found(cfg, s, end, write); err != nil {
		return 0, err
	}
	return end.cluster, os.RemoveAll(cfg.nodeDir(cfg.Network.ClusterID))
}

// recoverDurable brings machine to the position end, and returns that. The machine commits only once, and with the new
// cluster's ID, so that the old cluster never takes its uncommitted commands for committed ones.
func recoverDurable[R any](s *storage, machine DurableMachine[R], end position) (position, error) {
	if p, err := positionOf(machine); err == nil && !s.isRestoring() && s.isRecovered(p) {
		return p, s.repair()
	}
	if err := replayAll(s, machine); err != nil {
		return end, err
	}

	end.machine = s.log.label.Machine
	return end, commit(machine, end)
}

// replayAll loads machine, and applies all commands in s that it lacks.
func replayAll[R any](s *storage, machine StateMachine[R]) error {
	applied, err := load(context.Background(), s, machine)
	if err != nil {
		return err
	}

	last, _ := s.LastIndex() // A MemoryStorage does not fail.
	if last == applied {
		return nil
	}
	entries, _ := s.Entries(applied+1, last+1, math.MaxUint64)
	for _, e := range entries {
		if hasCommand(e) {
			if _, _, err := applyCommand(machine, e); err != nil {
				return err
			}
		}
	}
	return nil
}

// found replaces the log of s with a snapshot at the position at, whose only voter is this member. write is nil if a
// DurableMachine is at that position.
func found(cfg *Config, s *storage, at position, write func(io.Writer) error) error {
	meta := &raftpb.SnapshotMetadata{
		Index:     new(at.index),
		Term:      new(at.term),
		ConfState: &raftpb.ConfState{Voters: []uint64{uint64(cfg.ID)}},
	}
	first, err := writeSnapshot(context.Background(), s.disk, meta, write)
	if err != nil {
		return err
	}

	s.log.state = state{Cluster: at.cluster, Member: uint64(cfg.ID), Term: at.term, Commit: at.index}
	return s.replaceLog(first, nil)
}
