package impairment

import (
	"context"

	"go.uber.org/zap"

	"go.etcd.io/raft/v3/tracker"

	"github.com/raftdv/dv/fabric"
)

// maxSuccessorLag is how many committed entries a successor may lack. Raft accepts no writes until the
// successor has caught up.
const maxSuccessorLag = 1000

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

	// Another transfer was requested by an operator or a shutdown, and this one would replace it.
	raftStatus := s.cfg.RaftStatus()
	if raftStatus.LeadTransferee != 0 {
		return
	}

	successor, cause, ok := s.cfg.Transport.BeginTransfer(func(id fabric.MemberID) (uint64, bool) {
		p := raftStatus.Progress[uint64(id)]
		keepsUp := p.State == tracker.StateReplicate && p.Match+maxSuccessorLag >= raftStatus.GetCommit()
		return p.Match, keepsUp
	})
	if !ok {
		return
	}

	attempt, cancel := context.WithTimeout(ctx, s.cfg.ElectionTimeout)
	defer cancel()
	err := s.cfg.Server.MoveLeader(attempt, uint64(s.cfg.Server.MemberID()), uint64(successor))

	lg := s.cfg.Logger.With(zap.String("cause", string(cause)), zap.Stringer("successor", successor))
	if err != nil {
		lg.Warn("failed to transfer leadership away from this impaired member; will try again later", zap.Error(err))
		return
	}
	lg.Info("transferred leadership away from this impaired member")
}
