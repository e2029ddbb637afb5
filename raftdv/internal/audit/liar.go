//go:build liar

package audit

import (
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv/claims"
)

// Liar takes the place of the auditor. It is set before a transport starts.
var Liar func(*claims.Signer, func(fabric.MemberID) *claims.Signer) func(*claims.Input) claims.Output

func (s *Service) newAuditor(cfg claims.Config) func(*claims.Input) claims.Output {
	return Liar(cfg.Signer, s.newSigner)
}
