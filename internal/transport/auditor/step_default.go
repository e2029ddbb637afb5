//go:build !byzantine

package auditor

import "github.com/raftdv/dv/internal/core/audit"

func (s *Service) startAuditor(cfg audit.Config) {
	s.step = audit.New(cfg).Step
	s.sign = cfg.Signer.SignEntries
}
