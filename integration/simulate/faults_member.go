package simulate

import (
	"slices"
	"time"
)

// crash crashes a random member.
func crash(s *injection) func()       { return s.crash(s.anyone()) }
func crashLeader(s *injection) func() { return s.crash(s.leaderOr()) }

// crash crashes those of ms that are alive. It returns a function that restarts them, or nil if there
// were none.
func (s *injection) crash(ms ...*member) func() {
	var down []*member
	for _, m := range ms {
		if m == nil || m.dead {
			continue
		}
		s.c.trace("%s crashes", m.id)
		m.kill()
		down = append(down, m)
	}
	if len(down) == 0 {
		return nil
	}

	return func() {
		for _, m := range down {
			if m.dead && !m.removed {
				s.c.report.Restarts++
				m.start()
			}
		}
	}
}

// powerLoss crashes all members at once, so unsynced writes may be lost everywhere.
func powerLoss(s *injection) func() { return s.crash(s.alive()...) }

func pause(s *injection) func()       { return s.pause(s.anyone()) }
func pauseLeader(s *injection) func() { return s.pause(s.leaderOr()) }

func (s *injection) pause(m *member) func() {
	if m == nil {
		return nil
	}

	s.c.trace("%s is paused", m.id)
	s.c.leaderless(m)
	m.paused++
	s.c.net.Pause(m.id)

	return func() {
		m.paused--
		if m.paused == 0 && !m.removed {
			m.markRunning()
			s.c.net.Resume(m.id)
			if s.c.leader() == m {
				s.c.lostAt = -1 // The leader was not replaced, so this was no failover.
			}
		}
	}
}

// stuckHandler stops a member from consuming what its port has received.
func stuckHandler(s *injection) func() {
	m := s.anyone()
	if m == nil {
		return nil
	}

	s.c.trace("the handler of %s is blocked", m.id)
	s.c.net.Stall(m.id)
	n := m.node

	return func() {
		if m.node == n && !m.dead {
			s.c.net.Unstall(m.id)
		}
	}
}

// clockSkew makes a member's clock, including its raft ticks, run up to a third faster or slower.
func clockSkew(s *injection) func() {
	m := s.leaderOrAnyone()
	if m == nil {
		return nil
	}

	skew := (s.rng.Float64() - 0.5) * 2 / 3
	s.c.trace("the clock of %s runs at %.2f times the normal speed", m.id, 1+skew)
	m.setSkew(m.skew + skew)
	s.c.net.SetClock(m.id, rand64(s.rng, time.Second), m.pace()-1)

	return func() {
		m.setSkew(m.skew - skew)
		s.c.net.SetClock(m.id, 0, m.pace()-1)
	}
}

func storageStall(s *injection) func() {
	m := s.leaderOrAnyone()
	if m == nil {
		return nil
	}

	s.c.trace("the disk of %s stalls", m.id)
	m.disk.stallUntil = max(m.disk.stallUntil, s.At+s.For)
	return func() {}
}

// storageSlow makes each sync of a member take 20 to 100 times longer.
func storageSlow(s *injection) func() {
	m := s.anyone()
	if m == nil {
		return nil
	}

	factor := 20 + s.rng.IntN(80)
	m.disk.factor += factor
	s.c.trace("the disk of %s is %d times slower", m.id, m.disk.factor)
	return func() { m.disk.factor -= factor }
}

// transfer has an operator ask the leader to transfer leadership to a random voter.
func transfer(s *injection) func() {
	l := s.c.leader()
	if l == nil || l.paused > 0 {
		return nil
	}

	ineligible := func(m *member) bool { return m == l || !isVoter(l.node.conf, uint64(m.id)) }
	to := s.pick(slices.DeleteFunc(s.alive(), ineligible))
	if to == nil {
		return nil
	}

	s.c.trace("%s is asked to transfer leadership to %s", l.id, to.id)
	l.node.requestTransfer(to, true)
	return func() {}
}
