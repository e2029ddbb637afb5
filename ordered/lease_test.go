package ordered

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/sim"
)

// Leases (package barrier) must not keep members out for long, or stop groups.

// lan is a settled cluster whose clocks are its members' own.
func lan(t *testing.T) *cluster {
	t.Helper()
	medium := sim.Medium{Name: "lan", Rate: 1e9, Unsynchronised: true}
	c := newCluster(t, 3, sim.Config{Seed: 1, Medium: medium, Faults: sim.Faults{Delay: 200 * time.Microsecond}}, EndpointConfig{})
	if !c.until(2*time.Second, c.allInView) {
		t.Fatal(c.err)
	}
	return c
}

// pass lets time pass, members that are refused as faulty included.
func (c *cluster) pass(d time.Duration) {
	for end := c.net.Now() + d; c.net.Now() < end; c.net.Advance(time.Millisecond) {
		c.err = nil
	}
}

func (c *cluster) recovers(most time.Duration) bool {
	for end := c.net.Now() + most; c.net.Now() < end; c.pass(time.Millisecond) {
		if c.allInView() {
			return true
		}
	}
	return false
}

// restart starts members again, each with its clock set to what it is ahead.
func (c *cluster) restart(ahead time.Duration, ids ...fabric.MemberID) {
	for _, id := range ids {
		c.net.Kill(id)
		c.net.SetClock(id, ahead, 0)
	}
	for _, id := range ids {
		c.join(int(id - 1))
	}
}

// TestMemberWithStalledDiskIsExcluded: a member that cannot save is left out, and stays out. The others go on.
func TestMemberWithStalledDiskIsExcluded(t *testing.T) {
	for _, every := range []time.Duration{50 * time.Millisecond, 500 * time.Millisecond} {
		c := lan(t)
		c.pass(time.Second)
		c.members[2].writing = true // and never ends
		last, stood := c.net.Now(), time.Duration(0)
		c.onEvent = func(m *member, e Event) {
			if m.id == 1 && e.View == nil {
				if d := c.net.Now() - last; d > 2*time.Second {
					stood += d
				}
				last = c.net.Now()
			}
		}
		for k := uint64(0); c.net.Now() < 5*time.Minute && c.err == nil; k++ {
			_ = c.members[0].send(fabric.ClassAgreed, k)
			c.net.Advance(every)
		}
		if stood += c.net.Now() - last; stood > 5*time.Second || c.err != nil {
			t.Errorf("a message every %v: nothing was delivered for %v of 5m; %v", every, stood, c.err)
		}
	}
}

// TestMemberRejoinsAfterClockIsCorrected: a member whose clock was wrong joins again when the clock is set and it has
// restarted, whoever else has.
func TestMemberRejoinsAfterClockIsCorrected(t *testing.T) {
	for name, others := range map[string][]fabric.MemberID{"alone": {3}, "all": {1, 2, 3}} {
		c := lan(t)
		c.restart(2*time.Hour, 3)
		c.pass(300 * time.Millisecond)
		c.restart(0, others...)
		if !c.recovers(time.Minute) {
			t.Errorf("%s restarted: it is refused still", name)
		}
	}
	c := lan(t)
	c.pass(time.Second)
	c.net.Kill(1)
	c.net.Kill(2)
	c.restart(2*time.Hour, 3)
	c.pass(300 * time.Millisecond)
	c.net.Kill(3)
	c.join(0)
	c.join(1)
	c.pass(3 * time.Second)
	c.net.SetClock(3, 0, 0)
	c.join(2)
	if !c.recovers(time.Minute) {
		t.Error("it was alone with its clock: it is refused still")
	}
}

// TestClusterRecoversAfterAllClocksAreSetBack: a group whose clocks were all ahead goes on when they are set.
func TestClusterRecoversAfterAllClocksAreSetBack(t *testing.T) {
	c := lan(t)
	for id := range fabric.MemberID(3) {
		c.net.SetClock(id+1, 2*time.Hour, 0)
	}
	c.pass(time.Second)
	c.restart(0, 1, 2, 3)
	if !c.recovers(time.Minute) {
		t.Error("there is no view")
	}
}

// TestRestartWithSynchronizedClocksExcludesNobody: stamps run ahead of the clocks after a restart. That keeps nobody out, however
// small a port says that its clock's error is.
func TestRestartWithSynchronizedClocksExcludesNobody(t *testing.T) {
	for seed := range uint64(40) {
		c := newCluster(t, 3, sim.Config{Seed: seed, Faults: sim.Faults{Delay: 10 * time.Microsecond, ClockError: 50 * time.Microsecond}}, EndpointConfig{})
		if !c.until(2*time.Second, c.allInView) {
			t.Fatal(c.err)
		}
		for _, who := range [][]fabric.MemberID{{3}, {1, 2, 3}} {
			c.net.Advance(100 * time.Millisecond)
			for _, id := range who {
				c.net.Kill(id)
			}
			for _, id := range who {
				c.join(int(id - 1))
			}
			if !c.until(2*time.Second, c.allInView) {
				t.Errorf("seed %d, %v restarted: %v", seed, who, c.err)
			}
		}
	}
}

// TestMemberWithSlowClockAdoptsGroupTime: a member whose clock is far behind adopts the others' time. It stays, and its
// disk has no more to do than theirs.
func TestMemberWithSlowClockAdoptsGroupTime(t *testing.T) {
	const noon = 12 * time.Hour // at 0 it would be behind what it promised
	c := lan(t)
	for _, m := range c.members {
		c.net.SetClock(m.id, noon, 0)
	}
	c.pass(time.Second)
	id, saves := c.members[0].core.viewID, make([]int, 3)
	c.tamperActions = func(m *member, a *Actions) {
		if a.Save != nil {
			saves[m.id-1]++
		}
	}
	c.net.SetClock(3, noon-2*time.Hour, 0)
	for k := range uint64(3000) {
		for _, m := range c.members {
			if err := m.send(fabric.ClassAgreed, k); err != nil {
				t.Fatalf("%v: %v", m.id, err)
			}
		}
		if !c.until(100*time.Millisecond, func() bool { return len(c.members[2].inView) == 3*int(k+1) }) {
			t.Fatalf("message %d is not delivered: %v: %s", k, c.err, c.dump())
		}
		c.net.Advance(100 * time.Millisecond)
	}
	if c.err != nil || !c.allInView() || c.members[0].core.viewID != id || saves[2] > saves[0]+5 {
		t.Errorf("%v, %d saves: %s", c.err, saves, c.dump())
	}
}

// TestMemberStaysInViewWhenClockJumpsForward: a member of a view stays in it when its clock is set forward, even by more than
// its lease.
func TestMemberStaysInViewWhenClockJumpsForward(t *testing.T) {
	c := lan(t)
	id, number := c.members[0].core.viewID, uint64(0)
	for ahead := time.Second; ahead < time.Hour; ahead *= 3 {
		c.net.SetClock(3, ahead, 0)
		for _, m := range c.members {
			number++
			if !c.until(time.Second, func() bool { return m.send(fabric.ClassAgreed, number) == nil }) {
				t.Fatalf("%v ahead: %v cannot send", ahead, m.id)
			}
		}
		if !c.until(time.Second, func() bool { return len(c.members[0].inView) == int(number) }) || c.members[0].core.viewID != id {
			t.Fatalf("%v ahead: %v: %s", ahead, c.err, c.dump())
		}
	}
}

// TestRandomRestartsWithSynchronizedClocksRecover: the same with any members, at any time.
func TestRandomRestartsWithSynchronizedClocksRecover(t *testing.T) {
	for _, n := range []int{3, 4, 5} {
		for seed := range uint64(25) {
			r := rand.New(rand.NewPCG(seed, uint64(n)))
			c := newCluster(t, n, sim.Config{Seed: seed + 1, Faults: sim.Faults{Delay: 200 * time.Microsecond, ClockError: time.Duration(r.IntN(20)) * time.Millisecond}}, EndpointConfig{})
			if !c.until(5*time.Second, c.allInView) {
				t.Fatal("no view", c.err)
			}
			number := uint64(0)
			for range 25 {
				for end := c.net.Now() + time.Duration(r.IntN(60))*time.Millisecond; c.net.Now() < end && c.err == nil; c.net.Advance(time.Millisecond) {
					number++
					_ = c.members[r.IntN(n)].send(fabric.ClassAgreed+fabric.Class(r.IntN(2)), number)
				}
				for _, i := range r.Perm(n)[:1+r.IntN(n)] {
					c.net.Kill(fabric.MemberID(i + 1))
					c.join(i)
				}
			}
			if c.err != nil {
				t.Errorf("n=%d seed %d: %v", n, seed, c.err)
				continue
			}
			if c.checkRecovery(20 * time.Second); c.err != nil {
				t.Errorf("n=%d seed %d: %v", n, seed, c.err)
			}
		}
	}
}
