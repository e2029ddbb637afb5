package replica

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv"
	"github.com/raftdv/dv/raftdv/status"
)

// A StateMachine is the state that a [Replica] replicates. R is the type of its results.
//
// The replica calls one method at a time, and none while a function passed to [Replica.Read] runs, so the state needs
// no lock. The methods must not call the replica.
type StateMachine[R any] interface {
	// Apply applies a committed command. The result goes to the caller of [Replica.Propose], if that waits at this
	// member, and must not refer to memory that a later call changes.
	//
	// Every member applies the same commands in the same order, and applies them again after a restart. Apply must
	// therefore depend only on the state and the command, and must answer an invalid command with a result: a panic
	// would recur at every member and every start. Apply may keep command, but must not modify it.
	Apply(command []byte) R

	// Save captures the state, and returns a function that writes it. Save should be quick. The function may be slow:
	// it runs on another goroutine, while later commands are applied, and must not see their effects. It has
	// returned before Save or Restore is called again. If it fails, the replica stops.
	Save() (write func(io.Writer) error)

	// Restore replaces the whole state with one that Save has written, possibly at another member or in an earlier
	// version of the program. If it fails, the replica stops.
	Restore(io.Reader) error
}

// A Replica is one member of a cluster that replicates a [StateMachine]. Its methods are safe for concurrent use.
type Replica[R any] struct {
	cfg      Config
	node     *raftdv.Node
	storage  *storage
	requests requests[R]
	leader   atomic.Uint64

	ctx      context.Context // its cause is the result of Err
	cancel   context.CancelCauseFunc
	done     chan struct{}
	closeErr error // set before done is closed

	mu      sync.RWMutex // the loop locks it to change the fields below, and reads lock it for reading
	machine StateMachine[R]
	conf    *raftpb.ConfState

	// The goroutine of the loop owns the fields below.
	applied uint64
	reads   []raft.ReadState // those that wait for their index to be applied
	unsaved int64            // size of the entries that were applied since the last call of Save
	saving  *saving          // nil unless a snapshot is being written
}

// Open starts a member. It restores the latest snapshot in cfg.Dir to machine, which must be empty. It does not wait for
// the other members. If the directory is new, and not one of [Create], the member waits to be added to a cluster.
//
// Open returns an error if a setting is invalid, if the directory is in use, belongs to another member or cluster or
// is damaged ([ErrDamaged]), or if the member cannot listen. cfg.Network.Listener is closed then.
func Open[R any](cfg Config, machine StateMachine[R]) (*Replica[R], error) {
	r := &Replica[R]{cfg: cfg.withDefaults(), machine: machine, done: make(chan struct{})}
	r.ctx, r.cancel = context.WithCancelCause(context.Background())
	r.requests.init()

	if err := r.open(); err != nil {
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

func (r *Replica[R]) open() (err error) {
	r.storage, err = openStorage(&r.cfg)
	if err != nil {
		return err
	}
	r.storage.fail = r.fail

	if err := r.storage.checkCluster(&r.cfg); err != nil {
		return err
	}

	// The snapshot is verified as it is restored. A damaged directory must be left as it is.
	err = r.restore()
	if err == nil {
		err = r.storage.repair()
	}
	if err != nil {
		return fmt.Errorf("open %s: %w", r.cfg.Dir, err)
	}

	r.node, err = r.cfg.startNode(r.storage)
	return err
}

// serve runs the loop, and then releases all resources.
func (r *Replica[R]) serve() {
	defer close(r.done)
	if err := r.run(); err != nil {
		r.fail(err)
	}

	r.requests.stop(r.Err())
	r.node.Stop()
	r.cancelSave()

	// The lock waits for the reads that have begun.
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closeErr = r.storage.close()
}

// fail stops the replica with err. It also logs err, because the program may not watch Done.
func (r *Replica[R]) fail(err error) {
	if r.ctx.Err() == nil {
		r.cfg.logger().Error("the replica stops", slog.String("dir", r.cfg.Dir), slog.Any("error", err))
		r.cancel(fmt.Errorf("replica: %w", err))
	}
}

// Close stops the replica, and unlocks its directory. The member stays in the cluster. When Close returns, the state
// machine is no longer in use. Close may be called more than once, and an error of it means no loss of data.
func (r *Replica[R]) Close() error {
	r.cancel(ErrClosed)
	<-r.done
	return r.closeErr
}

// Done returns a channel that is closed when the replica has stopped, because Close was called or because it has
// failed.
func (r *Replica[R]) Done() <-chan struct{} { return r.done }

// Err returns nil while the replica runs, and [ErrClosed] after Close. If the replica has failed, Err returns the
// reason: an error of the disk or the state machine, [ErrDamaged], or one of [raftdv.Node.Err], such as
// [raftdv.ErrRemoved].
func (r *Replica[R]) Err() error { return context.Cause(r.ctx) }

// Leader returns the member that this one takes for the leader, or 0. The result may be out of date.
func (r *Replica[R]) Leader() fabric.MemberID { return fabric.MemberID(r.leader.Load()) }

// State returns the state of the replica's Node. [status.DebugHandler] serves it over HTTP, for "raftdv status".
func (r *Replica[R]) State() status.Member { return r.node.State() }
