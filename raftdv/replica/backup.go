package replica

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
)

// Backup writes a backup to w that has every command whose Propose had returned, at any member, before the call.
// [Restore] founds a cluster from it. The member first saves its state to a file, so a slow w delays nothing else.
//
// Config.RetryTimeout limits only the wait for a majority. After an error, w may have a part of a backup, which
// Restore refuses. Backup does not sync w.
func (r *Replica[R]) Backup(ctx context.Context, w io.Writer) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(r.ctx, cancel)()

	if err := r.backup(ctx, w); err != nil {
		return fmt.Errorf("replica: back up: %w", cmp.Or(r.Err(), err))
	}
	return nil
}

func (r *Replica[R]) backup(ctx context.Context, w io.Writer) error {
	index, err := r.readIndex(ctx)
	if err != nil {
		return err
	}
	if err := r.awaitApplied(ctx, index, nil); err != nil {
		return err
	}

	source, err := r.storage.copies.open(ctx, index)
	if err != nil {
		return err
	}
	defer source.Close()
	return encodeSnapshot(w, source.meta, copyFrom(source))
}

// A Floor holds numbers that the terms and indexes of a new cluster must exceed. Set them if clients keep terms or
// indexes, as fencing tokens or versions, because they may have seen later ones than a backup has.
type Floor struct{ Term, Index uint64 }

// These limits leave room for all further terms and indexes. Members ignore terms that are implausibly high.
const (
	maxFloorTerm  uint64 = 1 << 39
	maxFloorIndex uint64 = 1 << 62
)

// Restore prepares cfg.Dir, which must be unused, for the only voter of a new cluster with the state in a backup from
// [Replica.Backup]. It returns the new Network.ClusterID, which is random, so that no old member can connect. Open the
// replica with that ID and an empty state machine, and add the other members. A running cluster takes no restore.
//
// Restore uses cfg.ID and cfg.Dir. It returns an error if the backup is incomplete or damaged. After an error or an
// interruption, call it again.
func Restore(cfg Config, backup io.Reader, floor Floor) (clusterID uint64, err error) {
	d, err := newSnapshotDecoder(backup)
	if err == nil && !d.hasState {
		err = errBadSnapshot
	}
	if err == nil {
		floor = Floor{Term: max(floor.Term, d.meta.GetTerm()), Index: max(floor.Index, d.meta.GetIndex())}
		clusterID, err = foundWith(cfg, d, floor)
	}

	if errors.Is(err, errBadSnapshot) {
		err = fmt.Errorf("the backup %w: pass all that Backup has written, or use Import for what Save has written", errBadSnapshot)
	}
	if err != nil {
		return 0, fmt.Errorf("replica: restore %s: %w", cfg.Dir, err)
	}
	return clusterID, nil
}

// Import is like [Restore] for a state that the state machine's Restore can read, such as a snapshot from another raft
// library. It cannot check that state, which [Open] passes to the state machine.
func Import(cfg Config, state io.Reader, floor Floor) (clusterID uint64, err error) {
	buffered := bufio.NewReader(state)
	head, err := buffered.Peek(2 * len(snapshotMagic)) // The magic follows the shorter header of a record.
	switch {
	case bytes.Contains(head, []byte(snapshotMagic)):
		err = errors.New("this is a file of Backup: pass it to Restore")
	case err == nil || errors.Is(err, io.EOF):
		clusterID, err = foundWith(cfg, buffered, floor)
	}
	if err != nil {
		return 0, fmt.Errorf("replica: import into %s: %w", cfg.Dir, err)
	}
	return clusterID, nil
}

func foundWith(cfg Config, state io.Reader, floor Floor) (clusterID uint64, err error) {
	if floor.Term >= maxFloorTerm || floor.Index >= maxFloorIndex {
		return 0, fmt.Errorf("the floor is too high: use a term below %d and an index below %d", maxFloorTerm, maxFloorIndex)
	}

	cfg = cfg.withDefaults()
	s, err := openStorage(&cfg)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, s.close()) }()

	if isUsed(&cfg, s) {
		return 0, fmt.Errorf("the directory has been used, by cluster %d: name a new one", s.log.state.Cluster)
	}
	if err := s.repair(); err != nil {
		return 0, err
	}

	first := position{cluster: newClusterID(), term: floor.Term + 1, index: floor.Index + 1}
	return first.cluster, found(&cfg, s, first, copyFrom(state))
}
