//go:build byzantine

package auditor

import (
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/audit"
)

// NewByzantine takes the place of the auditor. It is set before a transport starts.
var NewByzantine func(*audit.Signer, func(fabric.MemberID) *audit.Signer) func(*audit.Input) audit.Output

func (s *Service) newAuditor(cfg audit.Config) func(*audit.Input) audit.Output {
	return NewByzantine(cfg.Signer, s.newSigner)
}
