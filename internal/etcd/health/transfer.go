package health

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/health"
	"github.com/raftdv/dv/internal/etcd/inherit"
	"github.com/raftdv/dv/raftdv/status"
)

// A transfer is given one in patienceShare of the election timeout.
const patienceShare = 4

// transfer passes leadership on if the transport says so. It first waits for a transfer that is in
// progress, and returns early if ctx is done.
func (s *Supervisor) transfer(ctx context.Context) {
	select {
	case s.transferring <- struct{}{}:
		defer func() { <-s.transferring }()
	case <-ctx.Done():
		return
	}

	if !s.leads() {
		return
	}

	// Another transfer was requested by an operator or a shutdown, and this one would replace it. Raft does not
	// know of a request that still waits for its successor, so such a request is replaced.
	raftStatus := s.cfg.RaftStatus()
	if raftStatus.LeadTransferee != 0 {
		return
	}

	successor, cause, ok := s.cfg.Transport.BeginTransfer(func(id fabric.MemberID) (uint64, bool) {
		return raftStatus.Progress[uint64(id)].Match, health.CaughtUp(&raftStatus, uint64(id))
	})
	if !ok {
		return
	}

	// Writes wait for as long as the transfer lasts. Only a leader with a slow disk should need long.
	patience := s.cfg.ElectionTimeout / patienceShare
	if cause == status.DiskSlow {
		patience = s.cfg.ElectionTimeout
	}
	err := s.moveLeader(ctx, uint64(successor), raftStatus.GetTerm(), patience)

	lg := s.cfg.Logger.With(zap.String("cause", string(cause)), zap.Stringer("successor", successor))
	if err != nil {
		lg.Warn("failed to transfer leadership away from this impaired member; will try again later", zap.Error(err))
		return
	}
	lg.Info("transferred leadership away from this impaired member")
}

// moveLeader transfers the leadership of the given term. It ends the transfer if this member still leads
// after the time patience or when ctx is done, so that a successor that hangs does not block writes.
func (s *Supervisor) moveLeader(ctx context.Context, successor, term uint64, patience time.Duration) error {
	self := uint64(s.cfg.Server.MemberID())
	attempt, cancel := context.WithTimeout(ctx, patience)
	defer cancel()

	err := s.cfg.Server.MoveLeader(inherit.OwnTransfer(attempt), self, successor)
	if err == nil {
		return nil
	}

	switch now := s.cfg.RaftStatus(); {
	case now.Lead == successor:
		return nil // MoveLeader polls only once per tick.
	case now.LeadTransferee != successor:
		return err // The transfer has ended, or another one has replaced it.
	}

	// A transfer to the leader itself ends the one in progress. Raft ignores the message in a later term,
	// instead of forwarding it to the new leader.
	abort := &raftpb.Message{Type: raftpb.MsgTransferLeader.Enum(), From: &self, To: &self, Term: &term}
	return errors.Join(err, s.cfg.RaftStep(context.WithoutCancel(ctx), abort))
}
