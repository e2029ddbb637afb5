package simulate

import (
	"slices"
	"time"
)

// This file implements the rollback that endangers committed writes most. A minority stops, and the others
// commit writes without it. Those then crash, and one of them returns with an old disk, together with the
// minority. They form a majority that lacks the writes, and must not elect a leader until the rest are back.

const (
	// forgottenFor is how long the bare majority commits writes.
	forgottenFor = 500 * time.Millisecond
	// temptedFor is how long the members that still have those writes stay down. Raft's timers fire in that time.
	temptedFor = 4 * electionTicks * raftTick
)

// forgottenWrites begins the fault as soon as the cluster is complete and undisturbed. Nothing is left to do at
// the scheduled end.
func forgottenWrites(s *injection) func() {
	s.c.net.After(s.For+1, s.tryForgetting)
	return func() {}
}

func (s *injection) tryForgetting() {
	c := s.c
	voters := c.completeVoters()
	if len(voters) < minRollbackVoters || !c.canRollBack(voters[0]) || !voters[0].inView() {
		if c.net.Now() < s.At+s.For+maxRollbackDelay/2 {
			c.net.After(rollbackRetry, s.tryForgetting)
		}
		return
	}

	s.rng.Shuffle(len(voters), func(i, j int) { voters[i], voters[j] = voters[j], voters[i] })
	minority := voters[:(len(voters)-1)/2]
	majority := voters[len(minority):]
	m := majority[0]
	if len(m.copies) == 0 {
		return
	}

	old := m.anyCopy(s)
	isWitness := func(o *member) bool { return lacks(old.position(), o.node.heardOf[m.id]) }
	if !slices.ContainsFunc(minority, isWitness) {
		return
	}

	// A member that stops in an orderly way saves what it knows of its peers.
	for _, o := range minority {
		o.disk.memory = o.node.features.Rollback.PeerPositions()
	}
	restartMinority := s.crash(minority...)
	c.faultsPausedUntil = c.net.Now() + forgottenFor + temptedFor

	c.net.After(forgottenFor, func() {
		restartMajority := s.crash(majority...)
		restartMinority()
		s.rollBackTo(m, &old, nil)
		c.report.ForgottenWrites++
		m.start()

		// The member must not forget its rollback in another restart.
		if s.rng.IntN(2) == 0 {
			c.net.After(detectionTime, func() {
				if restart := s.crash(m); restart != nil {
					restart()
				}
			})
		}
		c.net.After(temptedFor, restartMajority)
	})
}

// completeVoters returns all members if there is a leader, and all of them run and vote. Otherwise it returns nil.
func (c *cluster) completeVoters() (voters []*member) {
	leader := c.leader()
	if leader == nil {
		return nil
	}

	conf := leader.node.conf
	for _, m := range c.members {
		if m.removed {
			continue
		}
		if !m.isRunningVoter(conf) || m.joining || m.node.state.confs != leader.node.state.confs {
			return nil
		}
		voters = append(voters, m)
	}

	if len(conf.GetVotersOutgoing()) > 0 || len(voters) != len(conf.GetVoters()) {
		return nil
	}
	return voters
}
