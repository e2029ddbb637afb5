package replica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/raftdv"
	"github.com/raftdv/dv/raftdv/status"
)

// A Replica is one member of a cluster that replicates a [StateMachine]. Its methods are safe for concurrent use.
type Replica[R any] struct {
	cfg     Config
	logger  *slog.Logger
	node    *raftdv.Node
	metrics *metrics

	// The loop owns storage and leaders, and feeds backlog, which the applier empties. See loop.go and applier.go.
	storage   *storage
	leaders   leaders
	conf      atomic.Pointer[raftpb.ConfState]
	backlog   backlog
	applier   *applier[R]
	adoptions chan adoption
	watchdog  watchdog

	requests  requests[R]
	readers   readers
	admission admission
	// access is a readers-writer lock for the state machine, for which a read can give up waiting.
	access *semaphore.Weighted

	ctx      context.Context // its cause is the result of Err
	cancel   context.CancelCauseFunc
	done     chan struct{}
	released chan struct{} // closed once the machine and the directory are no longer in use
	closeErr error         // set before released is closed
}

// Open starts a member. It restores the latest snapshot in cfg.Dir to machine, which must be empty, unless machine is a
// [DurableMachine] that has that state already. It does not wait for the other members. If the directory is new, and
// not one of [Create] or [Restore], the member waits to be added to a cluster.
//
// Open returns an error if a setting is invalid, if the directory is in use, belongs to another member or cluster or
// is damaged ([ErrDamaged]), if the log does not continue from the machine's position, or if the member cannot listen.
// cfg.Network.Listener is closed then.
func Open[R any](cfg Config, machine StateMachine[R]) (*Replica[R], error) {
	r := &Replica[R]{
		cfg:       cfg.withDefaults(),
		logger:    cfg.logger(),
		adoptions: make(chan adoption),
		watchdog:  watchdog{woken: make(chan struct{}, 1)},
		access:    semaphore.NewWeighted(exclusive),
		done:      make(chan struct{}),
		released:  make(chan struct{}),
	}
	r.ctx, r.cancel = context.WithCancelCause(context.Background())
	r.requests.init()
	r.readers.timeout = r.cfg.RetryTimeout

	if err := r.open(machine); err != nil {
		r.cancel(err)
		if r.storage != nil {
			_ = r.storage.close() // No record has been written.
		}
		if l := cfg.Network.Listener; l != nil {
			l.Close()
		}
		return nil, fmt.Errorf("replica: %w", err)
	}

	go r.serve()
	return r, nil
}

func (r *Replica[R]) open(machine StateMachine[R]) (err error) {
	r.storage, err = openStorage(&r.cfg)
	if err != nil {
		return err
	}
	if err := r.storage.checkCluster(&r.cfg); err != nil {
		return err
	}

	var applied uint64
	err = guard("the state machine", func() (err error) {
		applied, err = load(r.ctx, r.storage, machine)
		return err
	})
	if err != nil {
		return fmt.Errorf("open %s: %w", r.cfg.Dir, err)
	}

	r.conf.Store(r.storage.current.meta.GetConfState())
	r.leaders.init(r.ctx, r.cfg.ID, r.storage.log.state.Term)
	r.backlog.init(r.cfg.maxBacklog, r.storage.current.index(), applied)
	r.applier = newApplier(r, machine, applied)
	r.metrics = newMetrics(&r.cfg, &r.backlog, &r.applier.saver)

	r.node, err = r.cfg.startNode(nodeStorage{storage: r.storage, backlog: &r.backlog, fail: r.fail})
	if err != nil || r.cfg.Registerer == nil {
		return err
	}
	if err := r.cfg.Registerer.Register(r.metrics); err != nil {
		r.node.Stop()
		return fmt.Errorf("register the metrics: %w", err)
	}
	return nil
}

// serve runs the loop, the applier and the watchdog, and then releases all resources.
func (r *Replica[R]) serve() {
	applierDone := make(chan struct{})
	go func() {
		defer close(applierDone) // The state machine may exit this goroutine.
		r.applier.serve()
	}()
	var watching sync.WaitGroup
	watching.Go(func() { r.watch(applierDone) })

	if err := r.run(); err != nil {
		r.fail(err)
	}
	r.requests.stop(r.Err())
	r.readers.stop(r.Err())
	r.node.Stop()
	if r.cfg.Registerer != nil {
		r.cfg.Registerer.Unregister(r.metrics)
	}

	// A program that exits on Done must be able to, even if its own code hangs.
	closeDone := sync.OnceFunc(func() { close(r.done) })
	defer closeDone()
	defer time.AfterFunc(hangTime, closeDone).Stop()

	<-applierDone
	watching.Wait()
	_ = r.access.Acquire(context.Background(), exclusive) // This waits for the reads that have begun.
	r.access.Release(exclusive)

	r.backlog.replace(nil)
	r.closeErr = r.storage.close()
	close(r.released)
}

// fail stops the replica with err. It also logs err, because the program may not watch Done.
func (r *Replica[R]) fail(err error) {
	// A panic must be shown even if the replica is stopping anyway.
	if r.ctx.Err() == nil || errors.Is(err, errAborted) {
		r.logger.Error("the replica stops", slog.String("dir", r.cfg.Dir), slog.Any("error", err))
		r.cancel(fmt.Errorf("replica: %w", err))
	}
}

// Close stops the replica, and unlocks its directory. The member stays in the cluster. Close waits until the state
// machine is no longer in use. It may be called more than once, and an error of it means no loss of data.
func (r *Replica[R]) Close() error {
	r.cancel(ErrClosed)
	<-r.released
	<-r.done
	return r.closeErr
}

// Done returns a channel that is closed when the replica has stopped, because Close was called or because it has
// failed. It waits up to 10s for a call of the state machine to return, so call Close before you use that again.
func (r *Replica[R]) Done() <-chan struct{} { return r.done }

// Err returns nil while the replica runs, and [ErrClosed] after Close. If the replica has failed, Err returns the
// reason: an error of the disk, an error or a panic of the state machine, [ErrDamaged], or one of [raftdv.Node.Err],
// such as [raftdv.ErrRemoved].
func (r *Replica[R]) Err() error { return context.Cause(r.ctx) }

// State returns the state of the replica's Node. [status.DebugHandler] serves it over HTTP, for "raftdv status".
func (r *Replica[R]) State() status.Member { return r.node.State() }
