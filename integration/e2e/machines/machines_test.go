//go:build long

package machines

import (
	"slices"
	"testing"
	"time"
)

const (
	// clockOffset is how far one guest's clock is ahead of the host's, and another's behind.
	clockOffset = 3 * time.Hour
	// clockStep is how far the leader's clock is stepped away from its offset, in each direction. It
	// keeps the clocks at least minClockDistance apart, whichever guest leads.
	clockStep = 9 * time.Hour
	// stepTolerance allows for the time that passes while a clock is read and stepped.
	stepTolerance = 5 * time.Minute
)

// The steps share one cluster, because emulated guests boot slowly.
func TestSeparateMachinesKeepAcknowledgedWrites(t *testing.T) {
	s := newSite(t, 0, clockOffset, -clockOffset)

	steps := []struct {
		name  string
		fault func(*testing.T)
	}{
		{name: "boot", fault: func(*testing.T) {}},
		{name: "clock steps at the leader", fault: s.stepLeaderClock},
		{name: "paused leader", fault: s.pauseLeader},
		{name: "power-off of the leader", fault: s.powerOffLeader},
		{name: "power-off of all", fault: s.powerOffAll},
	}
	for _, step := range steps {
		passed := t.Run(step.name, func(t *testing.T) {
			s.underLoad(t, step.fault)

			s.checkWrites(t)
			s.checkHashes(t)
			s.checkSeparate(t)
			s.checkNobodyAccused(t)
		})
		if !passed {
			return
		}
	}

	t.Run("wiped disks are noticed", s.wipeDisks)
}

// underLoad injects a fault while clients write. Before and after it, all members must acknowledge
// writes and use UDP.
func (s *site) underLoad(t *testing.T, fault func(*testing.T)) {
	stop := s.startLoad()
	defer stop()

	s.awaitProgress(t, s.guests...)
	s.awaitUDP(t)

	fault(t)

	s.awaitProgress(t, s.guests...)
	s.awaitUDP(t)
}

// stepLeaderClock steps the leader's wall clock forwards, and then back to before where it began.
func (s *site) stepLeaderClock(t *testing.T) {
	leader := s.leader(t, s.guests...)
	for _, step := range []time.Duration{clockStep, -2 * clockStep} {
		before := s.identify(t, leader)
		after, err := leader.stepClock(s.ctx, step)
		check(t, err)

		moved := after.Clock.Sub(before.Clock)
		if (moved - step).Abs() > stepTolerance {
			t.Fatalf("the clock of %s has moved by %v, want %v", leader.name, moved, step)
		}
		s.awaitProgress(t, s.guests...)
	}
}

// pauseLeader stops the leader's guest until the others have replaced it. It then continues in the
// belief that it still leads, and that no time has passed.
func (s *site) pauseLeader(t *testing.T) {
	leader := s.leader(t, s.guests...)
	check(t, leader.server.Pause())
	s.awaitSuccessor(t, leader)
	check(t, leader.server.Resume())
}

// powerOffLeader cuts the leader's power, and boots it again after the others have replaced it.
func (s *site) powerOffLeader(t *testing.T) {
	leader := s.leader(t, s.guests...)
	before := s.identify(t, leader)

	powerOff(leader)
	s.awaitSuccessor(t, leader)
	s.powerOn(leader)

	if s.identify(t, leader).BootID == before.BootID {
		t.Errorf("%s has kept its boot ID", leader.name)
	}
}

// powerOffAll cuts the power of all guests at once, so that only their disks hold the data.
func (s *site) powerOffAll(t *testing.T) {
	before := map[*guest]identity{}
	for _, g := range s.guests {
		before[g] = s.identify(t, g)
	}

	powerOff(s.guests...)
	s.powerOn(s.guests...)

	for _, g := range s.guests {
		if s.identify(t, g).BootID == before[g].BootID {
			t.Errorf("%s has kept its boot ID", g.name)
		}
	}
}

// awaitSuccessor waits until the members other than old have a leader and acknowledge writes.
func (s *site) awaitSuccessor(t *testing.T, old *guest) {
	others := slices.DeleteFunc(slices.Clone(s.guests), func(g *guest) bool { return g == old })
	s.leader(t, others...)
	s.awaitProgress(t, others...)
}

// wipeDisks is the negative control: after a power-off that empties all disks, the check of the
// acknowledged writes must fail at every member.
func (s *site) wipeDisks(t *testing.T) {
	powerOff(s.guests...)
	for _, g := range s.guests {
		check(t, g.server.Format(s.ctx))
	}
	s.powerOn(s.guests...)

	for _, g := range s.guests {
		err := s.lostWrites(t, g)
		if err == nil {
			t.Fatalf("%s seems to hold all writes, although its disk was wiped", g.name)
		}
		t.Logf("%s, as expected: %v", g.name, err)
	}
}
