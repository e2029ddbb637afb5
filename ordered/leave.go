package ordered

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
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
//   - in a volatile group with state transfer, a member that is not leaving has the state.
//
// The application must keep calling Receive meanwhile. The member remains a voter; see SetConfig.
//
// Leave gives up when ctx is done, or when the member has been cut off from a majority for
// Endpoint.StallAfter, as the last one is if all members leave. It then closes the group anyway, and
// returns an error that says what was unfinished and may wrap ErrLastCopy, ErrUnsent or the context's
// error.
func (g *Group) Leave(ctx context.Context) error {
	var unfinished error
	err := g.await(ctx, &g.blockedCalls, func(Instant) error {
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
	// sentBy is the local instance that has ordered kindLeaving, and leavers lists the members of the view
	// whose kindLeaving has been delivered. Of several members that leave at once, the last one thus knows
	// that it is.
	sentBy  barrier.Instance
	leavers []barrier.Instance
	// connectedAt is the last time at which the member could hear a majority of the voters.
	connectedAt time.Duration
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
		isVoter := slices.Contains(s.endpoint.core.barrier.Voters(), s.endpoint.cfg.Self)
		return !hasOldState || !isVoter
	}

	// A joiner announces it too, because its donor may already count on it.
	d := &s.departure
	if d.sentBy != s.self && s.order(control{kind: kindLeaving}) {
		d.sentBy = s.self
	}
	if s.state.joining {
		return !hasOldState && slices.Contains(d.leavers, s.self)
	}
	return s.hasSuccessor()
}

// hasSuccessor reports whether another member has the state, and knows that the local one leaves before it.
func (s *service) hasSuccessor() bool {
	leavers := s.departure.leavers
	own := slices.Index(leavers, s.self)
	if own < 0 {
		return false
	}

	return slices.ContainsFunc(s.view.Members, func(m barrier.Instance) bool {
		return !slices.Contains(leavers[:own+1], m) && !isJoiner(s.state.joiners, m.Member)
	})
}

// applyLeaving records that a member of the view is about to leave.
func (s *service) applyLeaving(from barrier.Instance) {
	d := &s.departure
	d.leavers = slices.DeleteFunc(d.leavers, func(m barrier.Instance) bool {
		return m == from || !slices.Contains(s.view.Members, m)
	})
	d.leavers = append(d.leavers, from)
}

// isAlone reports whether waiting for other members is pointless.
func (s *service) isAlone() bool {
	isOnlyVoter := slices.Equal(s.endpoint.core.barrier.Voters(), []fabric.MemberID{s.endpoint.cfg.Self})
	if isOnlyVoter && slices.Contains(s.departure.leavers, s.self) {
		return true
	}
	return s.now.Mono-s.departure.connectedAt >= s.endpoint.cfg.StallAfter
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
