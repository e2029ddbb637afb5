package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"time"

	"github.com/raftdv/dv/ordered"
)

// probeTimeout is how long a shard must fail to answer before it can be recovered.
const probeTimeout = 10 * time.Second

// newGeneration returns a name that was never used. A counter could repeat at a member that has lost its disk.
func newGeneration() string { return fmt.Sprintf("%016x", rand.Uint64()) }

// foundShard offers an empty group for a shard that has none, if this is the first of the shard's members.
func (k *keeper) foundShard(ctx context.Context, a assignment) error {
	if !a.Want.isFirst(k.id) {
		return nil
	}

	// Without this check, a member that is cut off would create a directory for each attempt.
	if ok, err := k.isCurrent(ctx, a); !ok {
		return err
	}

	a.Generation = newGeneration()
	if err := ordered.Found(k.config(k.groupName(a), newStore(k.id))); err != nil {
		return err
	}
	return k.offer(ctx, a)
}

// recoverShard continues a shard that has lost its majority from the local replica. Writes that this replica has
// missed are lost, so only an operator may decide to call it. It works on a copy, so a failure destroys nothing.
func (k *keeper) recoverShard(ctx context.Context) error {
	if err := k.lock(ctx); err != nil {
		return err
	}
	defer k.unlock()

	p, err := k.top.currentPlan(ctx)
	if err != nil {
		return err
	}
	a := p.Shards[k.shard]
	if err := k.checkRecovery(ctx, a); err != nil {
		return err
	}
	if err := k.checkNewestCopy(ctx, a); err != nil {
		return err
	}

	next := assignment{
		Version:    a.Version,
		Phase:      recovering,
		Generation: newGeneration(),
		Want:       members{k.id},
		Holders:    members{k.id},
		Abandoned:  &a,
	}
	cfg := k.config(k.groupName(next), newStore(k.id))

	k.stopReplica()
	if err := copyDir(cfg.Dir, k.path(k.groupName(a))); err != nil {
		return errors.Join(err, os.RemoveAll(cfg.Dir))
	}
	if err := ordered.Recover(cfg); err != nil {
		return errors.Join(err, os.RemoveAll(cfg.Dir))
	}

	// The layout may have reacted to the failure meanwhile. Only another generation is a conflict.
	if latest := k.top.localPlan().Shards[k.shard]; latest.Generation == a.Generation {
		next.Version = latest.Version
		next.Abandoned = &latest
	}
	return k.offer(ctx, next)
}

// checkRecovery returns an error unless the shard has a replica here that cannot get an answer from its group.
func (k *keeper) checkRecovery(ctx context.Context, a assignment) error {
	if a.Phase != serving {
		return fmt.Errorf("shard %d is waiting for its replicas; check that %d members run", k.shard, numReplicas)
	}
	replica := k.replica.Load()
	if replica == nil || replica.name != k.groupName(a) {
		return fmt.Errorf("member %v runs no replica of shard %d; choose a running one of %v", k.id, k.shard, a.Holders)
	}

	probe, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	_, err := ask(probe, replica, question{})
	switch {
	case err == nil:
		return fmt.Errorf("shard %d has a majority, and needs no recovery", k.shard)
	case errors.Is(err, context.DeadlineExceeded):
		return ctx.Err()
	}
	return err
}

// checkNewestCopy returns an error if the local replica is empty, or if a running holder has a newer one or cannot
// be asked.
func (k *keeper) checkNewestCopy(ctx context.Context, a assignment) error {
	running := members(k.top.localPlan().View.Members)
	newest := k.id
	highest := k.appliedIndex(a)
	for _, id := range a.Holders.without(k.id) {
		// An error is expected from the members that are lost. One that is still in the top-level view is
		// only cut off from this member, and may belong to a majority that serves the shard.
		index, err := k.client.appliedIndex(ctx, k.shard, a, id)
		if err != nil && running.has(id) {
			return fmt.Errorf("member %v is running, but member %v cannot reach it; repair that link: %w", id, k.id, err)
		}

		if err == nil && index > highest {
			newest = id
			highest = index
		}
	}

	switch {
	case highest == 0:
		return fmt.Errorf("no running member has a copy of shard %d; restart one of %v", k.shard, a.Holders)
	case newest != k.id:
		return fmt.Errorf("member %v has a newer copy of shard %d; recover with --id=%v", newest, k.shard, newest)
	}
	return ctx.Err()
}

// appliedIndex returns how far the local replica of a's generation has got, or 0 if none is running.
func (k *keeper) appliedIndex(a assignment) uint64 {
	replica := k.replica.Load()
	if replica == nil || replica.name != k.groupName(a) {
		return 0
	}
	return replica.state.(*store).index.Load()
}

// offer proposes a generation whose directory is ready. The directory must stay even after an error, because the
// update may still be delivered.
func (k *keeper) offer(ctx context.Context, a assignment) error {
	if err := k.top.commit(ctx, update{k.shard: a}); err != nil {
		return err
	}

	p, err := k.top.currentPlan(ctx)
	if err != nil {
		return err
	}
	if p.Shards[k.shard].Generation != a.Generation {
		return fmt.Errorf("the plan for shard %d has changed meanwhile; check the layout and try again", k.shard)
	}
	return nil
}
