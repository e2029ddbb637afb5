//go:build !liar

package audit

import "github.com/raftdv/dv/raftdv/claims"

func (s *Service) newAuditor(cfg claims.Config) func(*claims.Input) claims.Output {
	return claims.New(cfg).Step
}
