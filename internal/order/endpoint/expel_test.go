package endpoint

import (
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/sim"
)

// viewChangeTime is ample for one view change on the links of settled, including the wait for the
// proposer's turn.
const viewChangeTime = 50 * time.Millisecond

// slowLink gives the link from one member to another the latency delay.
func (c *cluster) slowLink(t *testing.T, from, to fabric.MemberID, delay time.Duration) {
	t.Helper()
	if err := c.net.SetLink(from, to, sim.Faults{Delay: delay}); err != nil {
		t.Fatal(err)
	}
}

// awaitView returns how long it takes until the view of m consists of the given members.
func (m *member) awaitView(t *testing.T, most time.Duration, want ...fabric.MemberID) time.Duration {
	t.Helper()
	start := m.c.net.Now()
	installed := func() bool { return slices.Equal(m.viewMembers(), want) }
	if !m.c.until(most, installed) || m.c.err != nil {
		t.Fatalf("member %v has no view of %v after %v; error: %v%s", m.id, want, most, m.c.err, m.c.dump())
	}
	return m.c.net.Now() - start
}

func (m *member) viewMembers() (ids []fabric.MemberID) {
	for _, instance := range m.core.view.Members {
		ids = append(ids, instance.Member)
	}
	return ids
}

// expelThird returns a cluster of three whose first member has just expelled the third. The fault has
// ended.
func expelThird(t *testing.T, cfg Config) *cluster {
	t.Helper()
	c := idleWithTurns(t, 3, cfg)
	c.drop = dropTo(3)
	c.members[0].mustSend(t)
	c.members[0].awaitView(t, turnPatience+viewChangeTime, 1, 2)
	c.drop = nil
	return c
}

func TestMemberThatIsSlowToGrantTurnIsExpelledAndOthersGoOn(t *testing.T) {
	for _, sender := range []int{0, 1} {
		c := idleWithTurns(t, 3, Config{})
		m := c.members[sender]
		c.slowLink(t, m.id, 3, 180*time.Millisecond)

		first := m.mustSend(t)
		if took := m.awaitView(t, turnPatience+viewChangeTime, 1, 2); took < turnPatience {
			t.Errorf("member 3 was expelled after %v, want at least %v", took, turnPatience)
		}

		c.pass(5 * time.Millisecond)
		second := m.mustSend(t)
		c.pass(time.Millisecond)
		for _, m := range c.members[:2] {
			if !m.hasDelivered(first) || !m.hasDelivered(second) {
				t.Errorf("member %v has not delivered both frames: %v", m.id, m.log)
			}
		}
	}
}

// The others do not wait for a member that lags within a turn, but the sender's window does.
func TestMemberThatLagsWithinTurnIsExpelledBeforeWindowIsFull(t *testing.T) {
	for _, tc := range []struct {
		name     string
		window   int
		patience time.Duration
	}{
		{name: "the window has room", window: 1024, patience: time.Second},
		{name: "half of the window is used", window: 16, patience: turnPatience},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := idleWithTurns(t, 3, Config{Settings: Settings{Window: tc.window}})
			m := c.members[0]
			m.openTurn(t)

			c.drop = dropTo(3)
			var last string
			for range 8 {
				last = m.mustSend(t)
			}
			c.pass(time.Millisecond)
			if !c.members[1].hasDelivered(last) {
				t.Error("member 2 waits for the member that lags")
			}

			c.pass(tc.patience - 5*time.Millisecond)
			if m.core.viewChange.Wedged() || !c.allInView() {
				t.Fatalf("member 3 was expelled in less than %v", tc.patience)
			}
			m.awaitView(t, viewChangeTime, 1, 2)
		})
	}
}

// All members wait for the first frame of a turn, so it must not inherit the patience of an earlier one.
func TestOnlyFirstFrameOfTurnReplacesProbe(t *testing.T) {
	c := idleWithTurns(t, 3, Config{})
	m := c.members[0]
	m.openTurn(t)
	c.drop = dropTo(3)

	wantProbe := func(seq uint64) {
		t.Helper()
		if got := m.driver.endpoint.probe.seq; got != seq {
			t.Errorf("the probe is frame %d, want %d", got, seq)
		}
	}
	m.mustSend(t)
	m.mustSend(t)
	wantProbe(2)

	c.members[1].mustSend(t)
	c.pass(time.Millisecond)
	m.mustSend(t)
	m.mustSend(t)
	wantProbe(4)
}

// The sender hears both members, which do not hear each other. Nobody forwards their rows.
func TestOneEndOfCutLinkIsExpelledAndStaysOut(t *testing.T) {
	for name, inTurn := range map[string]bool{"before a turn": false, "within a turn": true} {
		t.Run(name, func(t *testing.T) {
			c := idleWithTurns(t, 3, Config{})
			m := c.members[0]
			if inTurn {
				m.openTurn(t)
			}
			before := m.core.viewID.Number

			c.drop = func(from, _ fabric.MemberID, f *fabric.Frame) bool {
				row, _ := parseForwardedRow(from, f)
				return row != nil
			}
			c.net.Cut(2, 3)
			c.net.Cut(3, 2)
			number := uint64(1 << 32)
			c.exchange(5*time.Second, &number, 0)
			if got := m.viewMembers(); len(got) != 2 || m.core.viewID.Number != before+1 {
				t.Fatalf("view %v has the members %v, want one change to two members", m.core.viewID, got)
			}

			c.net.Restore(2, 3)
			c.net.Restore(3, 2)
			m.awaitView(t, 2*time.Second, 1, 2, 3)
		})
	}
}

func TestUniformlySlowGroupExpelsNobody(t *testing.T) {
	for _, delay := range []time.Duration{60 * time.Millisecond, 150 * time.Millisecond, 300 * time.Millisecond} {
		network := sim.Config{Seed: 1, Faults: sim.Faults{Delay: delay}}
		c := newCluster(t, 3, network, withTurns(Config{}))
		c.members[0].awaitView(t, time.Minute, 1, 2, 3)
		c.pass(3 * time.Second)
		id := c.members[0].core.viewID

		for turn := range 6 {
			body := c.members[turn%3].mustSend(t)
			c.pass(5 * delay)
			if !c.members[0].hasDelivered(body) {
				t.Errorf("delay %v: turn %d was not delivered", delay, turn)
			}
		}
		if !c.allInView() || c.members[0].core.viewID != id {
			t.Errorf("delay %v: the view has changed:%s", delay, c.dump())
		}
	}
}

// The sender is paused when it has the answer of member 2, and that of member 3 is in flight. Its timer
// fires before it reads its sockets.
func TestPausedSenderExpelsNobody(t *testing.T) {
	c := idleWithTurns(t, 3, Config{})
	m := c.members[0]
	id := m.core.viewID
	c.slowLink(t, 1, 3, 20*time.Millisecond)

	m.mustSend(t)
	c.pass(time.Millisecond)
	if m.driver.endpoint.probe.majorityAt == 0 {
		t.Fatal("test is ineffective: no majority has the frame")
	}
	c.net.Pause(1)
	c.pass(180 * time.Millisecond)
	c.net.Resume(1)
	m.act()

	c.pass(time.Second)
	if !c.allInView() || m.core.viewID != id {
		t.Errorf("the view has changed:%s", c.dump())
	}
}

func TestSenderThatReachesNoMajorityIsStalledAndExpelsNobody(t *testing.T) {
	c := idleWithTurns(t, 3, Config{})
	m := c.members[0]
	e := m.driver.endpoint

	c.drop = dropTo(2, 3)
	m.mustSend(t)
	c.pass(e.cfg.StallAfter/2 - time.Millisecond)
	if e.Stalled() {
		t.Error("Stalled() = true before half of StallAfter")
	}
	c.pass(2 * time.Millisecond)
	if !e.Stalled() || len(e.suspects) > 0 {
		t.Errorf("Stalled() = %v with the suspects %v, want true and none", e.Stalled(), e.suspects)
	}

	c.drop = nil
	e.Rerouted(m.now(), 2)
	m.act()
	c.pass(time.Millisecond)
	if e.Stalled() {
		t.Error("Stalled() = true after a majority has received the frame")
	}
}

func TestRepeatedExpulsionsLastLongerAndDoublePatienceOnce(t *testing.T) {
	c := expelThird(t, Config{})
	m := c.members[0]
	absence := m.driver.endpoint.cfg.StallAfter

	for _, patience := range []time.Duration{2 * turnPatience, 2 * turnPatience} {
		if took := m.awaitView(t, absence+viewChangeTime, 1, 2, 3); took < absence-viewChangeTime {
			t.Errorf("member 3 joined after %v, want %v", took, absence)
		}
		absence *= 2
		c.pass(returnStalls * m.driver.endpoint.cfg.StallAfter)

		c.drop = dropTo(3)
		m.mustSend(t)
		if took := m.awaitView(t, patience+viewChangeTime, 1, 2); took < patience {
			t.Errorf("member 3 was expelled after %v, want %v", took, patience)
		}
		c.drop = nil
	}
}

func TestExpulsionYieldsToNeedForMajority(t *testing.T) {
	c := expelThird(t, Config{StallAfter: time.Minute})
	m := c.members[0]
	c.pass(time.Second)

	c.net.Kill(2)
	m.awaitView(t, time.Second, 1, 3)
	c.pass(viewChangeTime)

	body := m.mustSend(t)
	c.pass(time.Millisecond)
	if !c.members[2].hasDelivered(body) {
		t.Errorf("member 3 has not delivered %q:%s", body, c.dump())
	}
}

func TestExpelledMemberJoinsAtOnceWhenItLeads(t *testing.T) {
	c := expelThird(t, Config{StallAfter: time.Minute})
	m := c.members[0]
	c.pass(5 * time.Second)
	if got := m.viewMembers(); slices.Contains(got, 3) {
		t.Fatalf("the view has the members %v before the expulsion has ended", got)
	}

	m.driver.endpoint.SetLeader(m.now(), 9) // An unknown member is ignored.
	m.driver.endpoint.SetLeader(m.now(), 3)
	m.act()
	m.awaitView(t, viewChangeTime, 1, 2, 3)
}

// A member that kept its suspicion could not join a view that contains the suspect.
func TestExpulsionEndsWhenExpellingMemberLeavesView(t *testing.T) {
	c := expelThird(t, Config{StallAfter: time.Minute})
	c.pass(time.Second)

	c.net.Pause(1)
	c.members[1].awaitView(t, time.Second, 2, 3)
	c.net.Resume(1)
	c.members[1].awaitView(t, time.Second, 1, 2, 3)
}

func TestLeaderIsNotExpelledUntilItIsSuspected(t *testing.T) {
	c := idleWithTurns(t, 3, Config{StallAfter: time.Minute})
	m := c.members[0]
	m.driver.endpoint.SetLeader(m.now(), 3)

	c.drop = dropTo(3)
	m.mustSend(t)
	c.pass(turnPatience + viewChangeTime)
	if got := m.viewMembers(); !slices.Contains(got, 3) {
		t.Fatalf("the view has the members %v, want the leader among them", got)
	}

	m.driver.endpoint.SetLeader(m.now(), 0)
	m.awaitView(t, turnPatience+viewChangeTime, 1, 2)
}

// The leader stays in the view however far it lags, and must not hide what becomes of later frames.
func TestLaggingLeaderDoesNotHideFateOfLaterFrames(t *testing.T) {
	lagBehindLeader := func(t *testing.T, members int) (*cluster, *member) {
		c := idleWithTurns(t, members, Config{})
		m := c.members[0]
		m.driver.endpoint.SetLeader(m.now(), 3)

		c.drop = dropTo(3)
		m.mustSend(t)
		c.pass(10 * time.Millisecond)
		return c, m
	}

	t.Run("no majority", func(t *testing.T) {
		c, m := lagBehindLeader(t, 3)
		e := m.driver.endpoint

		c.drop = dropTo(2, 3)
		m.mustSend(t)
		c.pass(turnPatience + e.cfg.StallAfter/2)
		if !e.Stalled() {
			t.Error("Stalled() = false although the second frame has reached nobody")
		}
	})

	t.Run("another laggard", func(t *testing.T) {
		c, m := lagBehindLeader(t, 5)

		c.drop = dropTo(3, 4)
		m.mustSend(t)
		c.pass(2 * turnPatience)
		if !m.driver.endpoint.peer(4).stall.expelled {
			t.Error("member 4 lacks the second frame, but was not expelled")
		}
	})
}

// Member 4 takes less than twice as long as the majority, also for the frame to which the probe moves.
func TestLaggingLeaderDoesNotShortenPatienceWithOthers(t *testing.T) {
	c := idleWithTurns(t, 5, Config{StallAfter: time.Second})
	m := c.members[0]
	m.driver.endpoint.SetLeader(m.now(), 3)

	// The delays grow slowly, because a sudden silence would cause suspicions.
	const steps = 30
	for step := range time.Duration(steps) {
		c.slowLink(t, 1, 2, 200*time.Millisecond*(step+1)/steps)
		c.slowLink(t, 1, 5, 200*time.Millisecond*(step+1)/steps)
		c.slowLink(t, 1, 4, 350*time.Millisecond*(step+1)/steps)
		c.pass(300 * time.Millisecond)
	}

	c.drop = dropTo(3)
	m.mustSend(t)
	c.pass(190 * time.Millisecond)
	m.mustSend(t)
	c.pass(700 * time.Millisecond)
	if m.driver.endpoint.peer(4).stall.expelled {
		t.Error("member 4 was expelled")
	}
}
