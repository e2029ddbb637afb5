package ordered

import (
	"context"
	"errors"
	"fmt"

	"github.com/raftdv/dv/fabric"
)

// ErrUnsent is returned by Close and Leave if messages or seals that Produce or Seal had accepted may
// not have reached their consumers. Such a consumer finds the member in Sealed.Missing, or does not
// learn of the key at all.
var ErrUnsent = errors.New("ordered: keyed messages may not have reached their consumers")

var errLeaving = fmt.Errorf("%w: Leave has been called", ErrClosed)

// Leave finishes the member's work and then closes the group. From its start, calls that send fail with
// ErrClosed. Leave waits until
//
//   - all tickets have completed,
//   - the other members have received everything that the member has produced and sealed, and
//   - the member is neither sending the state to a joiner, nor the only one that could.
//
// The application must keep calling Receive meanwhile. The member remains a voter; see SetConfig.
//
// If ctx is done first, as happens if no view can form, Leave closes the group anyway and returns an
// error that wraps the context's error and says what was unfinished. It also returns the errors of
// Close.
func (g *Group) Leave(ctx context.Context) error {
	err := g.await(ctx, &g.blockedCalls, func(Instant) error {
		g.service.leaving = true
		if n := len(g.tickets) + len(g.directTickets); n > 0 {
			return fmt.Errorf("%w: %d tickets have not completed", ErrWindowFull, n)
		}
		return g.service.checkFinished()
	})
	return errors.Join(err, g.Close())
}

// checkFinished returns ErrWindowFull while other members depend on work of the local one.
func (s *service) checkFinished() error {
	if consumers := s.owedConsumers(); len(consumers) > 0 {
		s.probe(consumers...)
		return fmt.Errorf("%w: members %v have not received all keyed messages", ErrWindowFull, consumers)
	}
	if len(s.uploads) > 0 {
		return fmt.Errorf("%w: the member is sending a large message or the state", ErrWindowFull)
	}

	if joiners := len(s.state.joiners); joiners > 0 && joiners == len(s.view.Members)-1 {
		return fmt.Errorf("%w: no other member has the state", ErrWindowFull)
	}
	return nil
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
