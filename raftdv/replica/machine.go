package replica

import (
	"errors"
	"fmt"
	"io"
	"runtime/debug"

	"go.etcd.io/raft/v3/raftpb"
)

// A StateMachine is the state that a [Replica] replicates. R is the type of its results.
//
// The replica calls one method at a time, and none while a function passed to [Replica.Read] runs, so the state needs
// no lock. The methods must not call the replica. If one panics or exits its goroutine, the replica stops, and
// [Replica.Err] has the stack. Its directory stays whole.
type StateMachine[R any] interface {
	// Apply applies the committed command with the given index. Indexes grow, but have gaps, and a command has the
	// same at all members. The result goes to the caller of [Replica.Propose], if that waits at this member, and must
	// not refer to memory that a later call changes. Apply may keep command, but must not modify it.
	//
	// Every member applies the same commands in the same order, and may apply them again after a restart. Apply must
	// therefore depend only on the state and its arguments.
	//
	// An error is a failure of this member, such as of its disk. It stops the replica, which applies the command
	// again at its next start. Answer an invalid command with a result instead, because an error or a panic would
	// recur at every member and every start.
	Apply(index uint64, command []byte) (R, error)

	// Save captures the state, and returns a function that writes it. Save should be quick. The function may be slow:
	// it runs on another goroutine, while later commands are applied, and must not see their effects.
	//
	// The function is called exactly once, so it can release what Save has captured, and has returned before Save or
	// Restore is called again. It should return once its writer fails. If it returns an error or panics, the replica
	// reports that, and calls Save again later.
	Save() (write func(io.Writer) error)

	// Restore replaces the whole state with one that Save has written, possibly at another member or in an earlier
	// version of the program. The replica has verified it. If Restore fails, the replica stops.
	Restore(io.Reader) error
}

// A DurableMachine is a state machine that keeps its state on disk, as in bbolt, Pebble or SQLite. A replica whose
// machine has these methods restores nothing when it starts, applies only the commands that the machine lacks, and
// calls Save only when another member or a backup needs the state.
//
// Apply works in a transaction, which Commit ends. Results, reads, Save and Restore all wait for that. If the replica
// fails, a transaction can remain open, so roll it back once [Replica.Close] has returned.
//
// Restore need not be atomic, because the replica repeats it after a crash, whatever Position returns.
type DurableMachine[R any] interface {
	StateMachine[R]

	// Position returns the argument of the last Commit, or nil if there has been none. The state must then be empty.
	Position() ([]byte, error)

	// Commit stores position, atomically with all changes since the last Commit, of which there may be none. Both
	// must survive a power cut once it has returned. It follows each batch of commands, and each Restore. position is
	// opaque, has less than 100 bytes, and may be kept. If Commit fails, the replica stops.
	Commit(position []byte) error
}

// applyCommand applies the command in e, and returns the ID of its request and its result.
func applyCommand[R any](machine StateMachine[R], e *raftpb.Entry) (id uint64, result R, err error) {
	id, command, err := decodeCommand(e)
	if err != nil {
		return 0, result, err
	}

	if result, err = machine.Apply(e.GetIndex(), command); err != nil {
		err = fmt.Errorf("apply command %d: %w: remove the cause, and open the replica again", e.GetIndex(), err)
	}
	return id, result, err
}

// capture calls the machine's Save.
func capture[R any](machine StateMachine[R]) (write func(io.Writer) error, err error) {
	if write = machine.Save(); write == nil {
		return nil, errors.New("the state machine's Save has returned nil: return a function, even for an empty state")
	}
	return write, nil
}

// errAborted is wrapped by the errors for code of the program that has not returned.
var errAborted = errors.New("has not returned")

// guard calls f on a goroutine of its own, and returns an error if f panics or exits that goroutine. The error calls
// f by the given name.
func guard(name string, f func() error) error {
	result := make(chan error)
	go func() {
		var err error
		returned := false
		defer func() {
			if !returned {
				err = aborted(name, recover())
			}
			result <- err
		}()

		err = f()
		returned = true
	}()
	return <-result
}

// aborted returns the error for a result of recover, which is nil during runtime.Goexit. The caller must have been
// deferred, so that the stack shows the cause.
func aborted(name string, recovered any) error {
	cause := "it has exited its goroutine"
	if recovered != nil {
		cause = fmt.Sprint("panic: ", recovered)
	}
	return fmt.Errorf("%s %w: %s\n\n%s", name, errAborted, cause, debug.Stack())
}
