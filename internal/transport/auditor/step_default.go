//go:build !byzantine

package auditor

import "github.com/raftdv/dv/internal/core/audit"

func (s *Service) newAuditor(cfg audit.Config) func(*audit.Input) audit.Output {
	return audit.New(cfg).Step
}
