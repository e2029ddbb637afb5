package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/base/format"
)

// A position says which entry a DurableMachine has applied last. The zero value stands for an empty machine.
//
// An index alone would also fit a machine that has applied another log. So would a cluster's ID and a term, because
// people use the same ID again.
type position struct {
	machine     uint64 // label.Machine
	cluster     uint64
	term, index uint64
}

// A stored position is positionVersion, followed by the fields.
const (
	positionVersion = 1
	positionSize    = 1 + 4*8
)

func (p position) encode() []byte {
	b := append(make([]byte, 0, positionSize), positionVersion)
	for _, field := range [...]uint64{p.machine, p.cluster, p.term, p.index} {
		b = binary.LittleEndian.AppendUint64(b, field)
	}
	return b
}

func decodePosition(b []byte) (p position, err error) {
	if len(b) == 0 {
		return p, nil
	}
	if len(b) < positionSize || b[0] == 0 {
		return p, errors.New("it is not an argument of Commit")
	}
	if err := format.Check(uint64(b[0]), positionVersion); err != nil {
		return p, err
	}

	for i, field := range []*uint64{&p.machine, &p.cluster, &p.term, &p.index} {
		*field = binary.LittleEndian.Uint64(b[1+8*i:])
	}
	return p, nil
}

func positionOf[R any](machine DurableMachine[R]) (p position, err error) {
	b, err := machine.Position()
	if err == nil {
		p, err = decodePosition(b)
	}
	if err != nil {
		return p, fmt.Errorf("read the position of the state machine: %w", err)
	}
	return p, nil
}

func commit[R any](machine DurableMachine[R], p position) error {
	if err := machine.Commit(p.encode()); err != nil {
		return fmt.Errorf("commit the state machine at index %d: %w: remove the cause, and open the replica again", p.index, err)
	}
	return nil
}

// positionAt returns the position of the directory's machine once it has applied the given entry.
func (s *storage) positionAt(term, index uint64) position {
	return position{machine: s.log.label.Machine, cluster: s.log.state.Cluster, term: term, index: index}
}

// load repairs s, and gives machine a state that the log continues. It returns the index of that state. A directory
// that is damaged, or does not fit the machine, is left as it is.
func load[R any](ctx context.Context, s *storage, machine StateMachine[R]) (applied uint64, err error) {
	durable, isDurable := machine.(DurableMachine[R])
	var p position
	switch {
	case isDurable && !s.isRestoring():
		if p, err = positionOf(durable); err == nil {
			err = s.checkPosition(p)
		}
	case !isDurable && s.log.label.Machine != 0:
		err = errors.New("the directory belongs to a DurableMachine, but this state machine lacks Position or Commit")
	}
	if err != nil {
		return 0, err
	}

	var source *restoration
	if p.index < s.current.index() {
		if source, err = openRestoration(ctx, s.disk, s.current.id); err != nil {
			return 0, err
		}
		defer source.close()
		if err := source.verify(); err != nil {
			return 0, err
		}
	}

	if err := s.repair(); err != nil {
		return 0, err
	}
	if isDurable {
		if err := s.bindMachine(); err != nil {
			return 0, err
		}
	}

	if source == nil {
		s.raiseCommit(p.index)
		return p.index, nil
	}
	if err := source.restore(machine.Restore); err != nil || !isDurable {
		return source.index(), err
	}
	return source.index(), commit(durable, s.positionAt(source.meta.GetTerm(), source.index()))
}

// isRestoring reports whether a DurableMachine may hold only a part of the current snapshot, whatever its position says.
// It replaces a snapshot that it has restored with a checkpoint.
func (s *storage) isRestoring() bool { return s.log.label.Machine != 0 && s.current.hasState }

// bindMachine records that the directory has a DurableMachine.
func (s *storage) bindMachine() error {
	if s.log.label.Machine != 0 {
		return nil
	}

	s.log.label.Machine = rand.Uint64() | 1
	if err := s.log.writeLabel(); err != nil {
		return writeFailed(labelFile, err)
	}
	return nil
}

// checkPosition returns an error unless the log continues from p, or the current snapshot can replace that state.
func (s *storage) checkPosition(p position) error {
	const mismatch = "the state machine does not fit this log, because %s: open the two that belong together, or " + replaceAdvice
	last, _ := s.LastIndex() // A MemoryStorage does not fail.
	isEmpty := p == position{}

	switch {
	case s.isRecovered(p):
		return errors.New("Recover was interrupted: call it again")
	case !isEmpty && s.log.label.Machine == 0:
		return errors.New("the state machine belongs to another directory or cluster, and this directory has had none: " +
			"open the two that belong together, or give a new or restored directory an empty state machine")
	case !isEmpty && p != s.positionAt(p.term, p.index):
		return fmt.Errorf(mismatch, "it belongs to another directory or cluster")
	case p.index < s.current.index() && s.current.hasState:
		return nil
	case p.index < s.current.index():
		return fmt.Errorf(mismatch, fmt.Sprintf("it is at index %d, and the log begins after %d", p.index, s.current.index()))
	case p.index > last:
		return fmt.Errorf(mismatch, fmt.Sprintf("it is at index %d, and the log ends at %d", p.index, last))
	}

	if term, _ := s.Term(p.index); term != p.term {
		return fmt.Errorf(mismatch, fmt.Sprintf("it has applied another entry at index %d", p.index))
	}
	return nil
}

// isRecovered reports whether Recover has brought the directory's machine to p, but has not replaced the log.
func (s *storage) isRecovered(p position) bool {
	last, _ := s.LastIndex() // A MemoryStorage does not fail.
	isOwn := p.machine != 0 && p.machine == s.log.label.Machine
	return isOwn && p.cluster != s.log.state.Cluster && p.index == last+1 && p.term == s.log.state.Term
}

// raiseCommit records that the entries up to index are committed. The machine can have applied entries whose commit
// was still waiting for the next record.
func (s *storage) raiseCommit(index uint64) {
	if stored := &s.log.state; index > stored.Commit {
		stored.Commit = index
		_ = s.SetHardState(&raftpb.HardState{Term: new(stored.Term), Vote: new(stored.Vote), Commit: &index}) // It never fails.
	}
}
