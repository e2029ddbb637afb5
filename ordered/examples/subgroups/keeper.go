package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/ordered"
)

// replicaGracePeriod is how long a replica must be missing from its shard before it is replaced although its process
// runs. It exceeds the time for which a group excludes a member that has stalled once.
const replicaGracePeriod = 5 * time.Second

// A keeper makes one process follow the plan for one shard.
type keeper struct {
	host
	board  *switchboard
	top    *topLevel
	client *client
	shard  int

	// turn is a lock with a timeout, which follow and recoverShard hold. It guards the shard's directories,
	// attendance, and all changes of replica.
	turn       chan struct{}
	attendance attendance
	replica    atomic.Pointer[group] // nil if this process runs none
}

func (k *keeper) lock(ctx context.Context) error {
	select {
	case k.turn <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (k *keeper) unlock() { <-k.turn }

// groupName returns the name of a generation, both on disk and in the switchboard.
func (k *keeper) groupName(a assignment) string {
	return fmt.Sprintf("shard%d-%s", k.shard, a.Generation)
}

// servingReplica returns the local replica, if clients may use it.
func (k *keeper) servingReplica() (*group, error) {
	a := k.top.localPlan().Shards[k.shard]
	replica := k.replica.Load()
	switch {
	case a.Phase != serving:
		return nil, fmt.Errorf("shard %d is waiting for its replicas; try again later", k.shard)
	case replica == nil || replica.name != k.groupName(a):
		return nil, fmt.Errorf("shard %d is not here; ask one of the members %v", k.shard, a.Want)
	}

	if state := replica.State(); !state.Member || state.Isolated {
		return nil, fmt.Errorf("this replica is not part of a majority of shard %d; ask another", k.shard)
	}
	return replica, nil
}

// follow takes the next action that the plan requires of this process, if there is one.
func (k *keeper) follow(ctx context.Context) error {
	if err := k.lock(ctx); err != nil {
		return err
	}
	defer k.unlock()

	a := k.top.localPlan().Shards[k.shard]
	replica := k.replica.Load()
	isHolder := a.Holders.has(k.id)
	isObsolete := replica != nil && (!isHolder || replica.name != k.groupName(a))

	switch {
	case isObsolete:
		k.stopReplica()
		return nil
	case a.Generation == "":
		return k.foundShard(ctx, a)
	case !isHolder:
		return k.deleteReplica(ctx, a)
	case replica == nil:
		return k.startReplica(a)
	}
	return k.maintain(ctx, replica, a)
}

func (k *keeper) startReplica(a assignment) error {
	replica, err := k.open(k.board, k.groupName(a), newStore(k.id), a.Holders)
	if err != nil {
		return err
	}
	k.attendance = nil
	k.replica.Store(replica)
	return nil
}

func (k *keeper) stopReplica() {
	if replica := k.replica.Swap(nil); replica != nil {
		replica.stop()
	}
}

// deleteReplica deletes the directory of a stopped replica that the plan has released.
func (k *keeper) deleteReplica(ctx context.Context, a assignment) error {
	dir := k.path(k.groupName(a))
	if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if ok, err := k.isCurrent(ctx, a); !ok {
		return err
	}
	return removeDir(dir)
}

// isCurrent asks the top-level group whether a is still the shard's assignment.
func (k *keeper) isCurrent(ctx context.Context, a assignment) (bool, error) {
	p, err := k.top.currentPlan(ctx)
	if err != nil {
		return false, err
	}
	return p.Shards[k.shard].Version == a.Version, nil
}

// maintain connects the replica to the other holders. At the shard's coordinator, it also replaces failed replicas
// in the plan, or moves the voters one step toward it.
func (k *keeper) maintain(ctx context.Context, replica *group, a assignment) error {
	select {
	case <-replica.done:
		k.stopReplica() // It starts again unless the plan releases it.
		if errors.Is(replica.err, ordered.ErrRemoved) {
			return nil
		}
		return replica.err
	default:
	}

	known := replica.Peers()
	for _, id := range a.Holders.without(k.id) {
		if _, ok := known[id]; ok {
			continue
		}
		if err := replica.AddPeer(id, k.peers[id]); err != nil {
			return err
		}
	}

	// A member outside the top-level view does not learn the plan, so it cannot coordinate.
	if !replica.coordinates(k.top.localPlan().View.Members) {
		return nil
	}

	view := replica.State().View
	next := nextStep(view, a.Want)
	if moved, ok := k.replaceFailed(view, next); ok {
		return k.top.commit(ctx, update{k.shard: moved})
	}
	if next == (step{}) {
		return k.settle(ctx, replica, a)
	}
	return k.changeVoters(ctx, replica, a, next)
}

// replaceFailed returns a new assignment if a wanted replica has failed and another member can take its place. The
// top-level group cannot see such a failure if the process keeps running. A replica that is receiving the state
// belongs to the view, so it may take any time.
func (k *keeper) replaceFailed(view ordered.View, next step) (moved assignment, ok bool) {
	expected := members(view.Voters)
	if next.add != 0 {
		expected = expected.with(next.add)
	}
	_, failed := k.attendance.observe(view, expected, replicaGracePeriod)

	// Members remain holders until the move is complete, so each is tried only once.
	p := k.top.localPlan()
	a := p.Shards[k.shard]
	untried := members(p.View.Members).without(a.Holders...)
	moved, ok = p.relayout(untried, failed)[k.shard]
	return moved, ok && a.Phase == serving
}

func (k *keeper) changeVoters(ctx context.Context, replica *group, a assignment, next step) error {
	if next.add != 0 && !replica.reaches(next.add) {
		return nil
	}
	if ok, err := k.isCurrent(ctx, a); !ok {
		return err
	}

	if next.add != 0 {
		return replica.AddVoter(ctx, next.add, k.peers[next.add])
	}
	return replica.RemoveVoter(ctx, next.remove)
}

// settle tells the top-level group when the shard has reached its assignment.
func (k *keeper) settle(ctx context.Context, replica *group, a assignment) error {
	if a.isSettled() || len(a.Want) < numReplicas {
		return nil
	}

	// A new member votes before it has the state, but it answers queries only afterwards.
	replies, err := ask(ctx, replica, question{})
	if err != nil {
		return err
	}
	allHaveState := slices.Equal(membersOf(replies), a.Want)
	onlyTheyVote := slices.Equal(replica.State().View.Voters, a.Want)
	if !allHaveState || !onlyTheyVote {
		return nil
	}
	return k.top.commit(ctx, update{k.shard: a.settled()})
}
