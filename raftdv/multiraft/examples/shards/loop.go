package main

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	bolt "go.etcd.io/bbolt"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/raftdv/dv/raftdv/multiraft"
)

// A pendingRead is a read that can be answered once its shard has applied index.
type pendingRead struct {
	id    string
	shard multiraft.GroupID
	index uint64
}

// run is the Ready loop. It returns when ctx is done, or when the database or the host fails.
func (s *server) run(ctx context.Context) (err error) {
	for err == nil {
		select {
		case batch, ok := <-s.host.Ready():
			if !ok {
				return s.host.Err()
			}
			err = s.handle(batch)
		case task := <-s.tasks:
			err = task()
		case <-ctx.Done():
			return nil
		}
	}
	return err
}

// between calls f on run's goroutine, between two batches. An error from f stops the server.
func (s *server) between(ctx context.Context, f func() error) error {
	done := make(chan error, 1)
	select {
	case s.tasks <- func() error { err := f(); done <- err; return err }:
		return <-done
	case <-ctx.Done():
		return ctx.Err()
	}
}

// handle stores and applies the Readys of all shards in one transaction, and then answers the
// requests that they complete.
func (s *server) handle(batch []multiraft.Ready) error {
	for _, rd := range batch {
		if rd.Err != nil {
			return rd.Err // All shards share the database, so the others cannot be trusted either.
		}
	}

	results := map[string]result{}
	if slices.ContainsFunc(batch, changesState) {
		err := s.db.Update(func(tx *bolt.Tx) error {
			for _, rd := range batch {
				if err := s.save(tx, rd, results); err != nil {
					return fmt.Errorf("shard %d: %w", rd.Group, err)
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	if err := s.heed(batch); err != nil {
		return err
	}
	s.host.Advance()

	for _, rd := range batch {
		for _, rs := range rd.ReadStates {
			s.reads = append(s.reads, pendingRead{string(rs.RequestCtx), rd.Group, rs.Index})
		}
	}
	s.reads = slices.DeleteFunc(s.reads, func(p pendingRead) bool { return s.tryRead(p, results) })
	for id, res := range results {
		if w, ok := s.waiters.LoadAndDelete(id); ok {
			w.(*waiter).done <- res
		}
	}
	return nil
}

// heed acts on what a batch says about leaders and removals. It must be called before Advance, so that no
// further batch contains a deleted replica.
func (s *server) heed(batch []multiraft.Ready) error {
	for _, rd := range batch {
		if rd.SoftState != nil {
			s.leaders.set(rd.Group, rd.Lead != raft.None)
		}
		if !rd.Removed {
			continue
		}

		if err := s.host.RemoveGroup(rd.Group); err != nil {
			return err
		}
		if err := s.erase(rd.Group); err != nil {
			return err
		}
	}
	return nil
}

func changesState(rd multiraft.Ready) bool {
	return !raft.IsEmptyHardState(rd.HardState) || !raft.IsEmptySnap(rd.Snapshot) || len(rd.Entries)+len(rd.CommittedEntries) > 0
}

// save stores and applies one shard's Ready, and adds the results of its commands to results.
func (s *server) save(tx *bolt.Tx, rd multiraft.Ready, results map[string]result) error {
	r, err := openReplica(tx, rd.Group)
	if err != nil {
		return err
	}
	// Compaction comes first, because raft may read the entries of this batch until Advance.
	compactable := func(index uint64) uint64 { return s.host.Compactable(rd.Group, index) }
	if err := r.compact(s.keepLog, compactable); err != nil {
		return err
	}
	if err := r.store(rd.Ready); err != nil {
		return err
	}
	if !raft.IsEmptySnap(rd.Snapshot) {
		s.restored.Inc()
	}
	for _, e := range rd.CommittedEntries {
		if err := s.apply(rd.Group, r, e, results); err != nil {
			return fmt.Errorf("apply entry %d: %w", e.GetIndex(), err)
		}
		r.Applied = e.GetIndex()
	}
	return r.flush()
}

func (s *server) apply(shard multiraft.GroupID, r *replica, e *raftpb.Entry, results map[string]result) (err error) {
	data, cc := e.GetData(), new(raftpb.ConfChange)
	if e.GetType() == raftpb.EntryConfChange {
		if err := proto.Unmarshal(data, cc); err != nil {
			return err
		}
		data = cc.GetContext()
	}
	if len(data) == 0 {
		return nil // Raft appends an empty entry for each new leader.
	}
	var c command
	if err := json.Unmarshal(data, &c); err != nil {
		return err
	}
	switch {
	case c.Op == opPut:
		results[c.ID], err = r.put(c)
		return err
	case c.Version != r.Placement.Version:
		results[c.ID] = result{} // All replicas skip this change, so raft need not know of it.
		return nil
	}
	cs, err := s.host.ApplyConfChange(shard, cc)
	r.Placement = placement{Version: c.Version + 1, Voters: cs.GetVoters(), Learners: cs.GetLearners()}
	results[c.ID] = result{OK: true}
	return err
}

// tryRead adds the result of a read to results if its shard has caught up. It reports whether the
// read is finished, which is also the case if the request or the replica is gone.
func (s *server) tryRead(p pendingRead, results map[string]result) (finished bool) {
	w, ok := s.waiters.Load(p.id)
	if !ok {
		return true
	}
	err := s.storage(p.shard).view(func(r *replica) error {
		if finished = r.Applied >= p.index; finished {
			results[p.id] = r.read(w.(*waiter).command)
		}
		return nil
	})
	return finished || err != nil
}
