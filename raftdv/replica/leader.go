package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv"
	"github.com/raftdv/dv/raftdv/status"
)

// Leader returns the member that this one takes for the leader, or 0 if it knows of none or has stopped. The result
// may be out of date.
func (r *Replica[R]) Leader() fabric.MemberID {
	if r.ctx.Err() != nil {
		return 0
	}
	return r.leaders.current.Load().leader
}

// Lead waits until this member leads, and has applied all entries of earlier terms. It returns raft's term, which
// exceeds that of every earlier leader, and a context for work that only the leader does. That is derived from ctx,
// and ends with the cause [raftdv.ErrNotLeader] when the leadership does. Lead returns an error only if ctx ends or the
// replica stops.
//
// A member learns late that it has been replaced, so two can do such work at once. [Replica.ProposeInTerm] keeps the
// earlier one from changing the state. Nothing keeps it from other effects, such as sending a message.
func (r *Replica[R]) Lead(ctx context.Context) (leading context.Context, term uint64, err error) {
	for {
		l := r.leaders.current.Load()
		var caughtUp <-chan struct{}
		if l.begins != 0 {
			caughtUp = r.backlog.reached.Wait(l.begins)
		}

		select {
		case <-caughtUp:
		case <-l.lasts.Done():
		case <-ctx.Done():
		}
		if err := cmp.Or(r.Err(), ctx.Err()); err != nil {
			return nil, 0, err
		}

		if l.lasts.Err() == nil {
			leading, cancel := context.WithCancelCause(ctx)
			stop := context.AfterFunc(l.lasts, func() { cancel(raftdv.ErrNotLeader) })
			context.AfterFunc(leading, func() { stop() })
			return leading, l.term, nil
		}
	}
}

// TransferLeadership makes the voter to lead, and waits until this member has learned of that. If to is 0, any voter
// but the present leader will do, and the healthy one that has applied most is asked. It may be called at any member.
// After an error of ctx, the transfer may still happen.
func (r *Replica[R]) TransferLeadership(ctx context.Context, to fabric.MemberID) error {
	ctx, cancel := r.withDeadline(ctx)
	defer cancel()
	if err := r.transferLeadership(ctx, to); err != nil {
		return fmt.Errorf("replica: transfer the leadership: %w", err)
	}
	return nil
}

func (r *Replica[R]) transferLeadership(ctx context.Context, to fabric.MemberID) error {
	// The read shows who leads and who votes.
	if _, err := r.readIndex(ctx); err != nil {
		return err
	}
	former := r.Leader()
	if to != 0 && !slices.Contains(r.conf.Load().GetVoters(), uint64(to)) {
		return fmt.Errorf("member %v is not a voter", to)
	}

	for {
		l := r.leaders.current.Load()
		if l.leader != 0 && (l.leader == to || (to == 0 && l.leader != former)) {
			return nil
		}

		successor := cmp.Or(to, bestSuccessor(r.State().Health, former).Member)
		if successor == 0 {
			return errors.New("no other voter can take over: see 'raftdv status'")
		}
		if l.leader != 0 {
			r.node.TransferLeadership(ctx, uint64(l.leader), uint64(successor))
		}

		// Raft gives a transfer up after an election timeout, and commits nothing meanwhile.
		select {
		case <-l.lasts.Done():
		case <-time.After(2 * r.cfg.electionTimeout()):
		case <-ctx.Done():
			return fmt.Errorf("member %v has not taken over: %w: check that it runs, and keeps up", successor, ctx.Err())
		}
		if err := r.Err(); err != nil {
			return err
		}
	}
}

// bestSuccessor returns the voter other than leader that replicates and has applied most, or the zero value.
func bestSuccessor(h *status.Health, leader fabric.MemberID) (best status.MemberHealth) {
	for _, m := range h.Members {
		canLead := m.Member != leader && !m.Learner && !m.Unmeasured && m.Replicates()
		if canLead && (best.Member == 0 || m.Applied > best.Applied) {
			best = m
		}
	}
	return best
}

// A leadership is what a member knows of the leader, until that changes.
type leadership struct {
	leader fabric.MemberID // 0 if it knows of none
	term   uint64
	// begins is an index at or after that of the term's first entry if this member leads, and otherwise 0.
	begins uint64

	lasts context.Context // also ends when the replica stops
	end   context.CancelFunc
}

// leaders follows the leadership. The loop calls its methods, and any goroutine may load current.
type leaders struct {
	ctx     context.Context
	current atomic.Pointer[leadership]
	// elected is set from the Ready in which this member begins to lead until that is stored.
	elected bool
	self    fabric.MemberID
}

func (ls *leaders) init(ctx context.Context, self fabric.MemberID, term uint64) {
	ls.ctx = ctx
	ls.self = self
	ls.set(leadership{term: term})
}

// observe is called before rd is stored, so that a slow disk does not delay the end of a leadership.
func (ls *leaders) observe(rd *raft.Ready) {
	former := ls.current.Load()
	next := leadership{leader: former.leader, term: max(former.term, rd.GetTerm())}
	if rd.SoftState != nil {
		next.leader = fabric.MemberID(rd.Lead)
	}

	if next.leader != former.leader || next.term != former.term {
		ls.elected = next.leader == ls.self
		ls.set(next)
	}
}

// stored is called with the last index once the Ready is stored. A new leader appends an entry at once.
func (ls *leaders) stored(last uint64) {
	if ls.elected {
		ls.elected = false
		ls.set(leadership{leader: ls.self, term: ls.current.Load().term, begins: last})
	}
}

func (ls *leaders) set(l leadership) {
	l.lasts, l.end = context.WithCancel(ls.ctx)
	if former := ls.current.Swap(&l); former != nil {
		former.end()
	}
}
