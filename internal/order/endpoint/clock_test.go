package endpoint

import (
	"encoding/binary"
	"errors"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/internal/base/sectionid"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// All clocks were ahead and have been corrected, as in TestClusterRecoversAfterAllClocksAreSetBack.
// A member that starts afterwards with an empty disk must still be able to join.
func TestNewMemberJoinsAfterClocksWereSetBack(t *testing.T) {
	for _, ahead := range []time.Duration{0, 30 * time.Minute, 48 * time.Hour} {
		c := lan(t)
		for id := range fabric.MemberID(3) {
			c.net.SetClock(id+1, ahead, 0)
		}
		c.pass(time.Second)
		c.restart(0, 1, 2, 3)
		if !c.recovers(time.Minute) {
			t.Fatalf("clocks were %v ahead: no view formed", ahead)
		}
		c.wipe = func(id fabric.MemberID) bool { return id == 3 }
		c.restart(0, 3)
		if !c.recovers(20 * time.Second) {
			t.Errorf("clocks were %v ahead: the member with an empty disk did not join: %v\n%s", ahead, c.err, c.dump())
		}
	}
}

// A member with a correct clock joins a group whose clocks are all ahead, and stays in the view.
func TestNewMemberJoinsGroupWhoseClocksAreAhead(t *testing.T) {
	medium := sim.Medium{Name: "lan", Rate: 1e9, Unsynchronised: true}
	c := newCluster(t, 3, sim.Config{Seed: 1, Medium: medium, Faults: sim.Faults{Delay: 200 * time.Microsecond}},
		Config{MaxClockSkew: 2 * viewchange.ReservationLength})
	c.pass(time.Second)
	c.restart(2*time.Hour, 1, 2)
	c.wipe = func(id fabric.MemberID) bool { return id == 3 }
	c.restart(0, 3)
	if !c.recovers(20 * time.Second) {
		t.Fatalf("the new member did not join: %v\n%s", c.err, c.dump())
	}
	id := c.members[0].core.viewID
	if c.pass(5 * time.Minute); !c.allInView() || c.members[0].core.viewID != id {
		t.Errorf("the view did not remain stable: %s", c.dump())
	}
}

// A joining member does not adopt the time of a single peer.
func TestNewMemberDoesNotTrustSingleFastClock(t *testing.T) {
	c := lan(t)
	c.pass(time.Second)
	c.wipe = func(id fabric.MemberID) bool { return id == 3 }
	c.net.Kill(3)
	c.restart(2*time.Hour, 1)
	c.join(2)
	c.pass(5 * time.Second)
	for _, m := range c.members[1:] {
		if _, member := m.core.viewChange.View(); !member || len(m.core.view.Members) != 2 {
			t.Errorf("member %v is not in a view that excludes the member with the fast clock: %s", m.id, c.dump())
		}
		if by := time.Duration(m.core.viewChange.Barrier().Time) - c.net.Now(); by > time.Hour {
			t.Errorf("the barrier of member %v is %v ahead, want at most 1h", m.id, by)
		}
	}
	if c.restart(0, 1); !c.recovers(time.Minute) {
		t.Error("member 1 did not rejoin after its clock was corrected")
	}
}

// Two of four voters have fast clocks when a fifth voter is added. Every majority of the old
// configuration includes one of the two, so their time must be adopted even though they are a
// minority of the new configuration.
func TestTimeOfFastClocksIsAdoptedIfOldConfigurationNeedsThem(t *testing.T) {
	medium := sim.Medium{Name: "lan", Rate: 1e9, Unsynchronised: true}
	c := newCluster(t, 5, sim.Config{Seed: 1, Medium: medium, Faults: sim.Faults{Delay: 200 * time.Microsecond}}, Config{})
	c.epoch = 1
	c.pass(time.Second)
	c.configure([]int{0, 1, 2, 3})
	c.pass(time.Second)
	if v := c.members[0].core.view; len(v.Members) != 4 {
		t.Fatalf("view members = %v, want 4 members", v.Members)
	}
	for _, id := range []fabric.MemberID{1, 3} {
		c.net.SetClock(id, 3*time.Hour, 0)
		_ = c.members[id-1].send(fabric.ClassAgreed, uint64(id))
	}
	c.configure([]int{0, 1, 2, 3, 4})
	c.pass(time.Second)
	c.restart(0, 1, 3)
	if !c.recovers(time.Minute) {
		t.Errorf("no view formed after the clocks were corrected: %s", c.dump())
	}
}

// A received view whose starting timestamp (Floor) is far in the future must not advance the
// logical clocks, whatever the timestamp of the frame that carries it.
func TestReceivedViewWithFarFutureTimestampIsRejected(t *testing.T) {
	const far = 1000 * time.Hour
	for name, stamped := range map[string]time.Duration{"timestamp equals the floor": far, "current timestamp": 0} {
		c := lan(t)
		c.pass(time.Second)
		m := c.members[0]
		v, now := *m.core.view, m.now()
		v.Number, v.PreviousHash, v.Cuts = v.Number+1, m.core.viewID.Hash, make([]uint64, len(v.Members))
		v.Floor = fabric.Timestamp{Time: now.Clock.Nanos + int64(far)}
		f := fabric.Frame{Header: fabric.Header{
			Class:     fabric.ClassAgreed,
			Has:       fabric.HasTimestamp,
			Timestamp: fabric.Timestamp{Time: now.Clock.Nanos + int64(stamped)},
		},
			Body: viewchange.AppendView([]byte{flagView}, &v)}
		if err := m.driver.endpoint.Frame(now, 3, &f, true); !errors.Is(err, ErrClockSkew) && !errors.Is(err, ErrMalformed) {
			t.Errorf("%s: Frame() = %v, want ErrClockSkew or ErrMalformed", name, err)
		}
		m.act()
		if !c.recovers(time.Minute) || m.core.view.Floor.Time > int64(time.Hour) {
			t.Errorf("%s: the cluster did not recover, or adopted the far-future timestamp: %s", name, c.dump())
		}
	}
}

// floorRaisingPort rewrites a member's row so that proposed views have a starting
// timestamp (Floor) far in the future.
type floorRaisingPort struct {
	fabric.Port
	proposed *int
}

func (r floorRaisingPort) Publish(row fabric.Row, prompt []fabric.MemberID) error {
	// offsets and flags of the state that package viewchange encodes
	const fixed, flags, flagCut, flagValue = 128, 20, 4, 8
	s, _ := fabric.FindSection(row.Sections, sectionid.Barrier)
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

// A proposed view whose starting timestamp (Floor) is far in the future must not advance the
// logical clocks.
func TestProposedViewWithFarFutureTimestampIsRejected(t *testing.T) {
	c := lan(t)
	c.pass(time.Second)
	proposed := 0
	c.members[0].driver.port = floorRaisingPort{c.members[0].driver.port, &proposed}
	c.restart(0, 2) // force a view change
	c.pass(2 * time.Second)
	for _, m := range c.members[1:] {
		if ahead := time.Duration(m.core.view.Floor.Time) - c.net.Now(); ahead > time.Hour {
			t.Errorf("member %v is in a view whose starting timestamp is %v in the future", m.id, ahead)
		}
	}
	if proposed == 0 {
		t.Error("the Byzantine member never proposed a view")
	}
	if c.restart(0, 1); !c.recovers(time.Minute) {
		t.Errorf("no view formed after member 1 restarted as an honest member: %s", c.dump())
	}
}

// One clock runs too fast, or jumps forward in steps that are each smaller than MaxClockSkew. The
// other members must not follow it indefinitely.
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
			if by := time.Duration(m.core.viewChange.Barrier().Time) - c.net.Now(); by > 4*time.Hour {
				t.Errorf("%s: member %v has a correct clock, but followed member 1 and is %v ahead", name, m.id, by)
			}
		}
	}
}

// Member 3 is partitioned and its clock briefly jumps hours ahead. As the error message advises,
// the clock is corrected and the process is restarted. The other members continue without it and
// restart one at a time. Member 3 must then rejoin, and a view must form even if another member has
// crashed.
func TestMemberRejoinsAfterClockJumpAndRestart(t *testing.T) {
	for name, v := range map[string]struct {
		restart []fabric.MemberID
		dead    fabric.MemberID
	}{
		"no other restarts":        {},
		"1 and 2 restart":          {restart: []fabric.MemberID{1, 2}},
		"2 restarts and 1 crashes": {[]fabric.MemberID{2}, 1},
	} {
		medium := sim.Medium{Name: "lan", Rate: 1e9, Unsynchronised: true}
		c := newCluster(expectedFailure{t}, 3,
			sim.Config{Seed: 1, Medium: medium, Faults: sim.Faults{Delay: 200 * time.Microsecond}}, Config{})
		if !c.recovers(2 * time.Second) {
			t.Fatal("no view formed")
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
			_, member := m.core.viewChange.View()
			if !member || len(m.core.view.Members) < 2 || (v.dead == 0 && len(m.core.view.Members) < 3) {
				t.Errorf("%s: member %v did not recover within two minutes: in view %v, view %v with members %v, prior reservation %v",
					name, m.id, member, m.core.viewID, m.core.view.Members, time.Duration(m.core.viewChange.PriorReservation()))
			}
		}
	}
}
