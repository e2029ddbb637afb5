package ordered

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/barrier"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// ErrUnsent is returned by Close and Leave if messages or seals that Produce or Seal had accepted may
// not have reached their consumers. Such a consumer finds the member in Sealed.Missing, or does not
// learn of the key at all.
var ErrUnsent = errors.New("ordered: keyed messages may not have reached their consumers")

// ErrLastCopy is returned by Leave if no other member of a volatile group is known to keep the state.
var ErrLastCopy = errors.New("ordered: no other member keeps the group's state")

var errLeaving = fmt.Errorf("%w: Leave has been called", ErrClosed)

// Leave finishes the member's work and then closes the group. From its start, calls that send fail with
// ErrClosed. Leave waits until
//
//   - all tickets have completed,
//   - the other members have received everything that the member has produced and sealed,
//   - the member is not sending the state to a joiner, and
//   - in a volatile group with state transfer, another member has the state, and has not begun to
//     leave before this one.
//
// The application must keep calling Receive meanwhile. The member remains a voter; see SetConfig.
//
// Leave gives up when ctx is done, or when the member has been unable to take part in a view for
// StallAfter, because it hears no majority or is stalled itself. That is the case for the last
// one if all members leave. It then closes the group anyway, and returns an error that says what was
// unfinished and may wrap ErrLastCopy, ErrUnsent or the context's error.
func (g *Group) Leave(ctx context.Context) error {
	var unfinished error
	err := g.await(ctx, &g.blockedCalls, func(endpoint.Instant) error {
		g.service.departure.begun = true
		unfinished = g.checkFinished()
		if unfinished != nil && !g.service.isAlone() {
			return errUnfinished
		}
		return nil
	})

	closeErr := g.Close() // After this, nothing else accesses unfinished.
	if errors.Is(err, ErrClosed) {
		return errors.Join(err, closeErr)
	}
	if err != nil {
		err = ctx.Err()
	}
	return errors.Join(err, unfinished, closeErr)
}

// errUnfinished makes await repeat the check of Leave.
var errUnfinished = fmt.Errorf("%w: the member's work is unfinished", ErrWindowFull)

// checkFinished returns an error while the application or other members depend on the local member.
func (g *Group) checkFinished() error {
	if n := len(g.tickets) + len(g.directTickets); n > 0 {
		return fmt.Errorf("ordered: %d tickets had not completed", n)
	}
	return g.service.checkFinished()
}

// departure is the part of a service that implements Group.Leave.
type departure struct {
	begun bool

	// leavers lists the members of the view whose kindLeaving has been delivered, by their latest one. Of
	// several members that leave at once, the last one thus knows that it is.
	leavers []leaver
	// sent describes the local member's latest kindLeaving, and seq is its sequence number.
	sent      leaveNotice
	seq       uint64
	delivered bool

	// connectedAt is the last time at which the member could hear a majority of the voters.
	connectedAt time.Duration
}

type leaver struct {
	instance barrier.Instance
	isJoiner bool // A joiner leaves without looking for a successor.
}

// A leaveNotice describes when a kindLeaving was sent. It is repeated in each view, because new members
// have not seen it, and when a joiner has become current.
type leaveNotice struct {
	view     uint64
	isJoiner bool
}

// checkFinished returns an error while other members depend on the local one.
func (s *service) checkFinished() error {
	if consumers := s.owedConsumers(); len(consumers) > 0 {
		s.probe(consumers...)
		return fmt.Errorf("ordered: members %v had not received all keyed messages", consumers)
	}
	if len(s.uploads) > 0 {
		return errors.New("ordered: the member was sending a large message or the state")
	}
	if s.cfg.mode == modeVolatile && !s.handOver() {
		return ErrLastCopy
	}
	return nil
}

// handOver announces that a member of a volatile group leaves, and reports whether the group can do
// without its state.
func (s *service) handOver() bool {
	hasOldState := !s.state.version.isZero()
	if s.view == nil {
		isVoter := slices.Contains(s.endpoint.Barrier().Voters(), s.endpoint.Config().Self)
		return !hasOldState || !isVoter
	}

	// A joiner announces it too, because its donor may already count on it. The message is safe, so that a
	// member that has stopped cannot remain in the view when it is delivered.
	d := &s.departure
	notice := leaveNotice{view: s.view.Number, isJoiner: s.state.joining}
	if d.sent != notice {
		c := control{kind: kindLeaving}
		if !notice.isJoiner {
			c.at = s.state.last.at
		}

		d.delivered = false
		if seq, sent := s.orderAs(fabric.ClassSafe, c); sent {
			d.sent = notice
			d.seq = seq
		}
	}

	switch {
	case !d.delivered:
		return false
	case notice.isJoiner:
		return !hasOldState
	}
	return s.hasSuccessor()
}

// hasSuccessor reports whether another member has the state, and will find that the local one has left
// before it.
func (s *service) hasSuccessor() bool {
	leavers := s.departure.leavers
	indexOf := func(m barrier.Instance) int {
		return slices.IndexFunc(leavers, func(l leaver) bool { return l.instance == m })
	}

	return slices.ContainsFunc(s.view.Members, func(m barrier.Instance) bool {
		i := indexOf(m)
		mayHaveLeft := i >= 0 && (i <= indexOf(s.self) || leavers[i].isJoiner)
		return !mayHaveLeft && !isJoiner(s.state.joiners, m.Member)
	})
}

// applyLeaving processes the kindLeaving e, whose position is zero if its sender was a joiner.
func (s *service) applyLeaving(e *Event, at position) {
	d := &s.departure
	d.leavers = slices.DeleteFunc(d.leavers, func(l leaver) bool {
		return l.instance == e.From || !slices.Contains(s.view.Members, l.instance)
	})
	d.leavers = append(d.leavers, leaver{instance: e.From, isJoiner: at.isZero()})

	if e.From == s.self && e.Seq == d.seq {
		d.delivered = true
	}
}

// isAlone reports whether waiting for other members is pointless.
func (s *service) isAlone() bool {
	isOnlyVoter := slices.Equal(s.endpoint.Barrier().Voters(), []fabric.MemberID{s.endpoint.Config().Self})
	if isOnlyVoter && s.departure.delivered {
		return true
	}
	return s.now.Mono-s.departure.connectedAt >= s.endpoint.Config().StallAfter
}

// owedConsumers returns the other members that have not acknowledged all keyed messages and seals.
func (s *service) owedConsumers() (ids []fabric.MemberID) {
	for _, c := range s.keyed.channels {
		if c.peer != s.self && c.out.buffered > c.replies {
			ids = append(ids, c.peer.Member)
		}
	}
	return ids
}

// checkSent returns ErrUnsent if keyed records are lost when the member stops now.
func (s *service) checkSent() error {
	if s.keyed.dropped {
		return fmt.Errorf("%w: the member was excluded after its last call of Produce or Seal", ErrUnsent)
	}
	if consumers := s.owedConsumers(); len(consumers) > 0 {
		return fmt.Errorf("%w: members %v had not acknowledged them; use Leave to wait for that", ErrUnsent, consumers)
	}
	return nil
}
