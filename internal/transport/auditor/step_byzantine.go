//go:build byzantine

package auditor

import (
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
)

// NewByzantine creates the step function that replaces the honest auditor. It must be set before a
// transport starts.
var NewByzantine func(*audit.Signer, func(fabric.MemberID) *audit.Signer) func(*audit.Input) audit.Output

func (s *Service) newAuditor(cfg audit.Config) func(*audit.Input) audit.Output {
	return NewByzantine(cfg.Signer, s.newSigner)
}
