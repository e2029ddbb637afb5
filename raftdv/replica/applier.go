package replica

import (
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/raftdv"
)

const (
	// A batch of commands ends after minBatchTime, so that results and reads do not wait for the whole backlog. It may
	// last commitShare times as long as the last Commit, up to maxBatchTime, so that commits take little of the time.
	minBatchTime = 10 * time.Millisecond
	maxBatchTime = 500 * time.Millisecond
	commitShare  = 20

	// exclusive is the weight with which the applier acquires Replica.access. A read has the weight 1.
	exclusive = math.MaxInt32
)

// An applier calls the state machine of a replica, on a goroutine of its own, so that a slow one cannot hold up raft.
type applier[R any] struct {
	*Replica[R]
	machine StateMachine[R]
	durable DurableMachine[R] // the machine, or nil

	// These say what the applier is doing. Any goroutine may read them.
	activity atomic.Pointer[string] // nil while it is idle
	running  atomic.Uint64          // index of the last entry whose application has begun

	// at is the position of the last entry that the applier has passed, and conf the configuration there.
	at   position
	conf *raftpb.ConfState
	// loaded is the index with which the machine has started. The entries up to it are only passed.
	loaded uint64

	results   []result[R]
	batchTime time.Duration
	costs     costs
	saver     saver
}

// A result is that of a command whose batch has not ended.
type result[R any] struct {
	request   uint64
	value     R
	completed chan<- outcome[R] // set by requests.completeAll
}

// These are the values of applier.activity.
var (
	awaitingReads = "waiting for a function that was passed to Read"
	awaitingSave  = "waiting for the function of Save"
	inApply       = "in Apply"
	inCommit      = "in Commit"
	inSave        = "in Save"
	inRestore     = "in Restore"
)

func newApplier[R any](r *Replica[R], machine StateMachine[R], loaded uint64) *applier[R] {
	first := r.storage.current
	a := &applier[R]{
		Replica:   r,
		machine:   machine,
		at:        r.storage.positionAt(first.meta.GetTerm(), first.index()),
		conf:      first.meta.GetConfState(),
		loaded:    loaded,
		batchTime: minBatchTime,
	}
	a.durable, _ = machine.(DurableMachine[R])
	a.running.Store(loaded)
	a.saver.checkpointDue = a.durable != nil && first.hasState
	return a
}

// serve runs the applier until the replica has stopped, and the machine is no longer in use.
func (a *applier[R]) serve() {
	defer a.activity.Store(nil)
	defer a.cancelSaves()

	var tasks []task
	forLog, forReaders := &a.saver.forLog, &a.saver.forReaders
	for a.ctx.Err() == nil {
		a.saveIfDue()
		a.activity.Store(nil)

		select {
		case <-a.backlog.added:
			var snapshot *restoration
			snapshot, tasks = a.backlog.take(tasks)
			a.restore(snapshot)
			a.applyAll(tasks)
			clear(tasks)
		case <-a.storage.copies.asked:
		case <-forLog.done:
		case <-forReaders.done:
		case <-forLog.retry:
			forLog.retry = nil
		case <-forReaders.retry:
			forReaders.retry = nil
		case <-a.ctx.Done():
		}
	}
}

// call calls f, which calls the machine, while no read runs. If f fails or does not return, the replica stops before
// any read can see what f has left.
func (a *applier[R]) call(f func() error) {
	a.activity.Store(&awaitingReads)
	if a.access.Acquire(a.ctx, exclusive) != nil {
		return
	}
	defer func() {
		a.access.Release(exclusive)
		a.backlog.reached.Trigger(a.backlog.applied.Load())
	}()

	returned := false
	defer func() {
		if !returned {
			a.fail(aborted("the state machine, "+a.describe()+",", recover()))
		}
	}()

	err := f()
	returned = true
	if err != nil {
		a.fail(err)
	}
}

// describe says what the applier is doing.
func (a *applier[R]) describe() string {
	activity := a.activity.Load()
	if activity == nil {
		return "idle"
	}
	return fmt.Sprintf("%s at index %d", *activity, a.running.Load())
}

// restore replaces the state with that of a received snapshot, if there is one.
func (a *applier[R]) restore(source *restoration) {
	if source == nil {
		return
	}
	defer source.close()

	a.cancelSaves()
	a.activity.Store(&inRestore)
	if err := source.verify(); err != nil {
		a.fail(err)
		return
	}

	// The snapshot may contain any command that waits here, so a later term no longer shows that one was lost.
	a.requests.completeConfined(math.MaxUint64, outcome[R]{err: errSkipped, unknown: true})
	a.at.term = source.meta.GetTerm()
	a.at.index = source.index()
	a.conf = source.meta.GetConfState()
	a.saver.restored(a.durable != nil)

	a.call(func() error {
		a.activity.Store(&inRestore)
		a.running.Store(a.at.index)
		if err := source.restore(a.machine.Restore); err != nil {
			return err
		}
		if err := a.commit(); err != nil {
			return err
		}

		a.backlog.release(0, a.at.index)
		return nil
	})
}

// applyAll applies tasks in batches, unless a snapshot overtakes them.
func (a *applier[R]) applyAll(tasks []task) {
	for len(tasks) > 0 && a.ctx.Err() == nil {
		a.call(func() error {
			n, err := a.applyBatch(tasks)
			tasks = tasks[n:]
			return err
		})
		if len(tasks) == 0 || a.backlog.isReplaced() {
			break
		}
		a.saveIfDue()
	}

	for _, t := range tasks {
		a.backlog.release(sizeOf(t.entry), a.backlog.applied.Load())
	}
}

// applyBatch applies and commits the first of tasks, and returns their number.
func (a *applier[R]) applyBatch(tasks []task) (n int, err error) {
	a.activity.Store(&inApply)
	began := time.Now()
	var size int64
	var took time.Duration
	earlierTerm := a.at.term

	for ; n < len(tasks) && took < a.batchTime; n++ {
		e := tasks[n].entry
		if e.GetIndex() > a.loaded && hasCommand(e) {
			a.running.Store(e.GetIndex())
			request, value, err := applyCommand(a.machine, e)
			if err != nil {
				return n, err
			}
			a.results = append(a.results, result[R]{request: request, value: value})
			took = time.Since(began)
		}
		size += sizeOf(e)
	}

	last := tasks[n-1]
	a.at.term = last.entry.GetTerm()
	a.at.index = last.entry.GetIndex()
	a.conf = last.conf
	a.saver.unsaved += size
	if a.at.index > a.loaded {
		a.running.Store(a.at.index)
		if err := a.commit(); err != nil {
			return n, err
		}
	}

	// A batch that the backlog did not fill would charge a whole commit to a few commands.
	if n < len(tasks) {
		took = time.Since(began)
	}
	if len(a.results) > 0 {
		a.admission.cost.Store(int64(a.costs.add(took, len(a.results))))
	}

	a.backlog.release(size, max(a.at.index, a.loaded))
	a.requests.completeAll(a.results)
	clear(a.results)
	a.results = a.results[:0]

	// No entry of an earlier term can follow.
	if a.at.term > earlierTerm {
		a.requests.completeConfined(a.at.term, outcome[R]{err: fmt.Errorf("replica: %w", raftdv.ErrNotLeader)})
	}
	return n, nil
}

// commit makes a DurableMachine durable at the applier's position.
func (a *applier[R]) commit() error {
	if a.durable == nil {
		return nil
	}

	a.activity.Store(&inCommit)
	began := time.Now()
	err := commit(a.durable, a.at)
	a.batchTime = min(max(commitShare*time.Since(began), minBatchTime), maxBatchTime)
	return err
}
