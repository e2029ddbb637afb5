package health

import (
	"context"

	"go.uber.org/zap"
)

// transfer passes leadership on if the transport says so, and waits for the outcome. It first waits for a
// transfer that is in progress, and returns early if ctx is done.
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
	transfer, ok := s.cfg.Transport.BeginTransfer(new(s.cfg.RaftStatus()))
	if !ok {
		return
	}

	lg := s.cfg.Logger.With(zap.String("cause", string(transfer.Cause)), zap.Stringer("successor", transfer.To))
	lg.Info("transferring leadership away from this impaired member")

	// The server learns of the new leader only after a sync, which may be slow.
	succeeded := func() bool { return s.cfg.RaftStatus().Lead == uint64(transfer.To) }
	ctx, cancel := context.WithTimeout(ctx, transfer.Patience)
	defer cancel()
	await(ctx, succeeded)

	if !succeeded() {
		lg.Warn("failed to transfer leadership away from this impaired member; will try again later", zap.Error(ctx.Err()))
		return
	}
	lg.Info("transferred leadership away from this impaired member")
}
