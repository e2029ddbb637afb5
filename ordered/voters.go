package ordered

import (
	"fmt"
	"slices"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/barrier"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// setConfig is like Endpoint.SetConfig, but refuses to remove all members that have the state.
func (s *service) setConfig(now endpoint.Instant, cfg barrier.Config) error {
	current := s.endpoint.Barrier().Config()
	sameVoters := slices.Equal(slices.Sorted(slices.Values(cfg.Voters)), current.Voters)
	if cfg.Epoch == 0 || (cfg.Epoch == current.Epoch && !sameVoters) {
		return fmt.Errorf("%w: the epoch %d has the voters %v; use a higher one to change them",
			barrier.ErrConfig, current.Epoch, current.Voters)
	}

	if s.losesState(cfg) {
		return fmt.Errorf("%w: none of the voters %v has the group's state; "+
			"add them first, and remove the old voters when the new ones are ready", barrier.ErrConfig, cfg.Voters)
	}
	if s.replica.log != nil {
		if err := s.checkDurableConfig(cfg); err != nil {
			return err
		}
	}
	return s.endpoint.SetConfig(now, cfg)
}

// losesState reports whether cfg is known to be a new configuration without any current member.
func (s *service) losesState(cfg barrier.Config) bool {
	// Only a current member knows who else is current.
	if s.cfg.mode == modeStateless || s.roster.checkCurrent() != nil {
		return false
	}
	if cfg.Epoch <= s.view.Config.Epoch {
		return false
	}

	return !slices.ContainsFunc(slices.Concat(cfg.Voters, cfg.Outgoing), func(id fabric.MemberID) bool {
		return s.rank(id) >= 0 && !isJoiner(s.roster.joiners, id)
	})
}

// checkDurableConfig returns an error unless a durable group can change to cfg. Every majority of the
// new voters must include a member that has the committed entries. As in Raft, that holds if one voter
// changes at a time, and only after a commit with the current voters (Ongaro, "Consensus: Bridging
// Theory and Practice", 2014, section 4.1).
func (s *service) checkDurableConfig(cfg barrier.Config) error {
	current := s.endpoint.Barrier().Config()
	if cfg.Epoch <= current.Epoch {
		return nil // The call has no effect.
	}
	if s.commits.epoch != current.Epoch {
		return fmt.Errorf("%w: this member has not seen a commit with the voters %v yet; retry",
			barrier.ErrWedged, current.Voters)
	}

	changes := 0
	for _, id := range slices.Concat(current.Voters, cfg.Voters) {
		if slices.Contains(current.Voters, id) != slices.Contains(cfg.Voters, id) {
			changes++
		}
	}
	if cfg.Epoch != current.Epoch+1 || changes > 1 || len(cfg.Outgoing) > 0 {
		return fmt.Errorf("%w: a durable group changes one voter at a time: "+
			"use the epoch %d, no Outgoing, and the voters %v with one added or removed",
			barrier.ErrConfig, current.Epoch+1, current.Voters)
	}
	return nil
}
