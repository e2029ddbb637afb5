package ordered

import (
	"encoding/binary"
	"errors"
	"testing"
	"time"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/sim"
)

// TestNewMemberJoinsAfterClocksWereSetBack: all members' clocks were ahead, and have been set, as in TestAllSetBack. A
// member that comes without a disk afterwards can still join.
func TestNewMemberJoinsAfterClocksWereSetBack(t *testing.T) {
	for _, ahead := range []time.Duration{0, 30 * time.Minute, 48 * time.Hour} {
		c := lan(t)
		for id := range fabric.MemberID(3) {
			c.net.SetClock(id+1, ahead, 0)
		}
		c.pass(time.Second)
		c.restart(0, 1, 2, 3)
		if !c.recovers(time.Minute) {
			t.Fatalf("%v: there is no view", ahead)
		}
		c.wipe = func(id fabric.MemberID) bool { return id == 3 }
		c.restart(0, 3)
		if !c.recovers(20 * time.Second) {
			t.Errorf("clocks were %v ahead: a member without a disk is not taken: %v\n%s", ahead, c.err, c.dump())
		}
	}
}

// TestNewMemberJoinsGroupWhoseClocksAreAhead: a member with a right clock joins a group whose clocks are all ahead, and
// stays in it.
func TestNewMemberJoinsGroupWhoseClocksAreAhead(t *testing.T) {
	medium := sim.Medium{Name: "lan", Rate: 1e9, Unsynchronised: true}
	c := newCluster(t, 3, sim.Config{Seed: 1, Medium: medium, Faults: sim.Faults{Delay: 200 * time.Microsecond}}, EndpointConfig{MaxClockSkew: 2 * barrier.ReservationLength})
	c.pass(time.Second)
	c.restart(2*time.Hour, 1, 2)
	c.wipe = func(id fabric.MemberID) bool { return id == 3 }
	c.restart(0, 3)
	if !c.recovers(20 * time.Second) {
		t.Fatalf("it is not taken: %v\n%s", c.err, c.dump())
	}
	id := c.members[0].core.viewID
	if c.pass(5 * time.Minute); !c.allInView() || c.members[0].core.viewID != id {
		t.Errorf("it did not stay: %s", c.dump())
	}
}

// TestNewMemberDoesNotTrustSingleFastClock: a member that joins believes no single member about the time.
func TestNewMemberDoesNotTrustSingleFastClock(t *testing.T) {
	c := lan(t)
	c.pass(time.Second)
	c.wipe = func(id fabric.MemberID) bool { return id == 3 }
	c.net.Kill(3)
	c.restart(2*time.Hour, 1)
	c.join(2)
	c.pass(5 * time.Second)
	for _, m := range c.members[1:] {
		if _, member := m.core.barrier.View(); !member || len(m.core.view.Members) != 2 {
			t.Errorf("member %v: there is no view without the one that is ahead: %s", m.id, c.dump())
		}
		if by := time.Duration(m.core.barrier.Barrier().Time) - c.net.Now(); by > time.Hour {
			t.Errorf("member %v is %v ahead", m.id, by)
		}
	}
	if c.restart(0, 1); !c.recovers(time.Minute) {
		t.Error("its clock is set, and it is refused still")
	}
}

// TestClockMajorityCoversOldConfiguration: the clocks of half of the voters are ahead when a fifth one joins. The view
// has four members and no majority without one of them, so they are believed, although they are few
// among five.
func TestClockMajorityCoversOldConfiguration(t *testing.T) {
	medium := sim.Medium{Name: "lan", Rate: 1e9, Unsynchronised: true}
	c := newCluster(t, 5, sim.Config{Seed: 1, Medium: medium, Faults: sim.Faults{Delay: 200 * time.Microsecond}}, EndpointConfig{})
	c.epoch = 1
	c.pass(time.Second)
	c.configure([]int{0, 1, 2, 3})
	c.pass(time.Second)
	if v := c.members[0].core.view; len(v.Members) != 4 {
		t.Fatalf("no view of four: %v", v.Members)
	}
	for _, id := range []fabric.MemberID{1, 3} {
		c.net.SetClock(id, 3*time.Hour, 0)
		_ = c.members[id-1].send(fabric.ClassAgreed, uint64(id))
	}
	c.configure([]int{0, 1, 2, 3, 4})
	c.pass(time.Second)
	c.restart(0, 1, 3)
	if !c.recovers(time.Minute) {
		t.Errorf("their clocks are set, and there is no view: %s", c.dump())
	}
}

// TestReceivedViewWithFutureFloorIsRejected: one bad stamp must not set all clocks off, nor must the floor of a view that a
// member sends, whatever the frame's own stamp is.
func TestReceivedViewWithFutureFloorIsRejected(t *testing.T) {
	const far = 1000 * time.Hour
	for name, stamped := range map[string]time.Duration{"as its floor": far, "as it should be": 0} {
		c := lan(t)
		c.pass(time.Second)
		m := c.members[0]
		v, now := *m.core.view, m.now()
		v.Number, v.PreviousHash, v.Cuts = v.Number+1, m.core.viewID.Hash, make([]uint64, len(v.Members))
		v.Floor = fabric.Timestamp{Time: now.Clock.Nanos + int64(far)}
		f := fabric.Frame{Header: fabric.Header{Class: fabric.ClassAgreed, Has: fabric.HasTimestamp, Timestamp: fabric.Timestamp{Time: now.Clock.Nanos + int64(stamped)}},
			Body: barrier.AppendView([]byte{flagView}, &v)}
		if err := m.driver.endpoint.Frame(now, 3, &f, true); !errors.Is(err, ErrClockSkew) && !errors.Is(err, ErrMalformed) {
			t.Errorf("a view that is stamped %s: %v", name, err)
		}
		m.act()
		if !c.recovers(time.Minute) || m.core.view.Floor.Time > int64(time.Hour) {
			t.Errorf("a view that is stamped %s: %s", name, c.dump())
		}
	}
}

// floorRaisingPort is the port of a member that proposes views with a floor that is far ahead.
type floorRaisingPort struct {
	fabric.Port
	proposed *int
}

func (r floorRaisingPort) Publish(row fabric.Row, prompt []fabric.MemberID) error {
	const fixed, flags, flagCut, flagValue = 128, 20, 4, 8 // see barrier's section
	s, _ := fabric.FindSection(row.Sections, fabric.SectionBarrier)
	s.Value = append([]byte{}, s.Value...)
	at, is := fixed, binary.LittleEndian.Uint32(s.Value[flags:])
	skip := func() {
		count, n := binary.Uvarint(s.Value[at:])
		for at += n; count > 0; count-- {
			_, n := binary.Uvarint(s.Value[at:])
			at += n
		}
	}
	if skip(); is&flagCut != 0 {
		skip()
	}
	if is&flagValue != 0 {
		*r.proposed++
		floor := s.Value[at+1:]
		binary.LittleEndian.PutUint64(floor, binary.LittleEndian.Uint64(floor)+uint64(1000*time.Hour))
	}
	row.Sections = fabric.AppendSection(nil, s)
	return r.Port.Publish(row, prompt)
}

// TestProposedViewWithFutureFloorIsRejected: the same for the floor of a view that a member proposes.
func TestProposedViewWithFutureFloorIsRejected(t *testing.T) {
	c := lan(t)
	c.pass(time.Second)
	proposed := 0
	c.members[0].driver.port = floorRaisingPort{c.members[0].driver.port, &proposed}
	c.restart(0, 2) // there has to be another view
	c.pass(2 * time.Second)
	for _, m := range c.members[1:] {
		if ahead := time.Duration(m.core.view.Floor.Time) - c.net.Now(); ahead > time.Hour {
			t.Errorf("member %v is in a view whose floor is %v ahead", m.id, ahead)
		}
	}
	if proposed == 0 {
		t.Error("it proposed nothing")
	}
	if c.restart(0, 1); !c.recovers(time.Minute) {
		t.Errorf("it is honest again: %s", c.dump())
	}
}

// TestRunawayClockDoesNotDragOthersAlong: one member's clock goes ahead in steps, each less than MaxAhead, or runs
// too fast. It must not take the others with it.
func TestRunawayClockDoesNotDragOthersAlong(t *testing.T) {
	for name, set := range map[string]func(c *cluster, step int){
		"in steps": func(c *cluster, step int) { c.net.SetClock(1, time.Duration(step)*50*time.Minute, 0) },
		"too fast": func(c *cluster, step int) { c.net.SetClock(1, time.Duration(step)*5*time.Minute, 300) },
	} {
		c := lan(t)
		c.net.SetClock(3, time.Second, 0)
		c.pass(time.Second)
		number := uint64(0)
		for step := range 120 {
			set(c, step)
			c.exchange(100*time.Millisecond, &number, 0, 1, 2)
		}
		for _, m := range c.members[1:] {
			if by := time.Duration(m.core.barrier.Barrier().Time) - c.net.Now(); by > 4*time.Hour {
				t.Errorf("%s: member %v, whose clock is right, is %v ahead, as member 1 is", name, m.id, by)
			}
		}
	}
}

// TestMemberRejoinsAfterClockJumpAndRestart: member 3 is cut off, and its clock is hours ahead for a moment. The clock is set
// and the process started again, as the error says. The others, which went on without it, restart
// one after the other. Then member 3 joins again, and there is a view when another member dies.
func TestMemberRejoinsAfterClockJumpAndRestart(t *testing.T) {
	for name, v := range map[string]struct {
		restart []fabric.MemberID
		dead    fabric.MemberID
	}{
		"nobody else restarts":      {},
		"1 and 2 restart":           {restart: []fabric.MemberID{1, 2}},
		"2 restarts, and 1 is dead": {[]fabric.MemberID{2}, 1},
	} {
		medium := sim.Medium{Name: "lan", Rate: 1e9, Unsynchronised: true}
		c := newCluster(expectedFailure{t}, 3, sim.Config{Seed: 1, Medium: medium, Faults: sim.Faults{Delay: 200 * time.Microsecond}}, EndpointConfig{})
		if !c.recovers(2 * time.Second) {
			t.Fatal("no view")
		}
		c.pass(time.Second)
		for _, id := range []fabric.MemberID{1, 2} {
			c.net.Cut(id, 3)
			c.net.Cut(3, id)
		}
		c.net.SetClock(3, 3*time.Hour, 0)
		c.pass(2 * time.Second)
		c.net.Kill(3)
		c.net.SetClock(3, 0, 0)
		for _, id := range v.restart {
			c.restart(0, id)
			c.pass(2 * time.Second)
		}
		if v.dead != 0 {
			c.net.Kill(v.dead)
		}
		for _, id := range []fabric.MemberID{1, 2} {
			c.net.Restore(id, 3)
			c.net.Restore(3, id)
		}
		c.join(2)
		c.pass(2 * time.Minute)
		for _, m := range c.members {
			if m.id == v.dead {
				continue
			}
			if _, member := m.core.barrier.View(); !member || len(m.core.view.Members) < 2 || v.dead == 0 && len(m.core.view.Members) < 3 {
				t.Errorf("%s: two minutes later member %v, member of a view: %v, %v of %v; its process before promised up to %v",
					name, m.id, member, m.core.viewID, m.core.view.Members, time.Duration(m.core.barrier.PriorReservation()))
			}
		}
	}
}
