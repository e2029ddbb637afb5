//go:build byzantine

package auditor

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
)

// NewByzantine creates the step function that replaces the honest auditor. It must be set before a
// transport starts.
var NewByzantine func(*audit.Signer, func(fabric.MemberID) *audit.Signer) func(*audit.Input) audit.Output

// SignByzantine, if not nil, signs entries for followers in strict mode in place of the member's signer.
// It must be set before a transport starts.
var SignByzantine func(term uint64, entries []*raftpb.Entry) []byte

func (s *Service) startAuditor(cfg audit.Config) {
	s.step = NewByzantine(cfg.Signer, s.newSigner)

	s.sign = SignByzantine
	if s.sign == nil {
		s.sign = cfg.Signer.SignEntries
	}
}
