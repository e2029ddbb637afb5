package endpoint

import (
	"errors"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// settled returns a cluster that has installed its first view.
func settled(t *testing.T, n int, cfg Config) *cluster {
	c := newCluster(t, n, sim.Config{Seed: 1, Faults: sim.Faults{Delay: 200 * time.Microsecond}}, cfg)
	if !c.until(2*time.Second, c.allInView) || c.err != nil {
		t.Fatalf("no view formed: %v", c.err)
	}
	return c
}

// A timestamp beyond MaxClockSkew is rejected before it has any effect, and its sender is
// suspected. The clock quality that the port reports makes no difference.
func TestTimestampBeyondMaxClockSkewIsRejected(t *testing.T) {
	for _, logical := range []bool{true, false} {
		c := settled(t, 3, Config{})
		m := c.members[0]
		e := m.driver.endpoint
		now := m.now()
		now.Clock.Logical, now.Clock.Error = logical, 0
		most := e.cfg.MaxClockSkew
		l := message{
			from:      e.core.view.Members[1],
			view:      e.core.viewID,
			seq:       1,
			class:     fabric.ClassAgreed,
			timestamp: fabric.Timestamp{Time: now.Clock.Nanos + int64(most) + 1},
		}
		f := fabric.Frame{
			Header: fabric.Header{Class: l.class, Stream: l.seq, Timestamp: l.timestamp, Has: fabric.HasTimestamp},
			Body:   appendMessage(nil, &l, 2),
		}
		if err := e.Frame(now, 2, &f, true); !errors.Is(err, ErrClockSkew) {
			t.Errorf("logical=%v: Frame() = %v, want ErrClockSkew", logical, err)
		}
		a := e.Take(now)
		if len(a.Faults) != 1 || a.Faults[0].Member != 2 || !slices.Equal(e.suspects, []fabric.MemberID{2}) {
			t.Errorf("logical=%v: faults %v, suspects %v, want only member 2", logical, a.Faults, e.suspects)
		}
		if b := e.core.viewChange.Barrier(); b.Time > now.Clock.Nanos+int64(time.Second) {
			t.Errorf("logical=%v: the barrier is %v ahead of the clock", logical, time.Duration(b.Time-now.Clock.Nanos))
		}
		l.timestamp.Time--
		f.Timestamp, f.Body = l.timestamp, appendMessage(nil, &l, 2)
		if err := e.Frame(now, 2, &f, true); err != nil {
			t.Errorf("logical=%v: Frame() exactly at the limit = %v, want nil", logical, err)
		}
	}
}

// When several voters want a view change, only the first live voter proposes it.
func TestOnlyFirstLiveVoterProposesViewChange(t *testing.T) {
	for _, first := range []int{0, 1} {
		c := settled(t, 5, Config{})
		c.net.Kill(5)
		if first == 1 {
			c.net.Kill(1)
		}
		rest := c.members[first:4]
		ok := c.until(time.Second, func() bool {
			for _, m := range rest {
				if len(m.core.view.Members) != len(rest) {
					return false
				}
			}
			return true
		})
		if !ok {
			t.Fatalf("the crashed members were not excluded: %s", c.dump())
		}
		for i, m := range rest {
			if tries := m.driver.endpoint.proposer.proposals; (tries > 0) != (i == 0) {
				t.Errorf("only member %d should propose, but member %v proposed %d times", first+1, m.id, tries)
			}
		}
	}
}

// A member that learns of its promotion to voter before the other members cannot propose yet. It
// must wait for them without busy-looping.
func TestNewVoterWaitsWithoutSpinning(t *testing.T) {
	const joinWait = 100 * time.Millisecond
	c := settled(t, 4, Config{JoinWait: joinWait})
	c.epoch = 1
	c.configure([]int{1, 2, 3})
	early := c.members[0]
	if !c.until(2*time.Second, func() bool { return len(early.core.view.Members) == 3 }) {
		t.Fatalf("member 1 was not removed from the view: %s", c.dump())
	}
	events := func() uint64 {
		was := c.net.Events()
		c.net.Advance(joinWait)
		return c.net.Events() - was
	}
	usual := events()
	if err := early.driver.endpoint.SetConfig(early.now(), viewchange.Config{
		Epoch:  c.epoch + 1,
		Voters: []fabric.MemberID{1, 2, 3, 4},
	}); err != nil {
		t.Fatal(err)
	}
	early.act()
	c.net.Advance(2 * joinWait)
	if n := events(); n > 2*usual {
		t.Errorf("%d simulator events in %v, want at most twice the %d before the promotion", n, joinWait, usual)
	}
	c.configure([]int{0, 1, 2, 3})
	if !c.until(2*time.Second, c.allInView) {
		t.Errorf("the new voter did not join: %s", c.dump())
	}
}

// An idle member publishes its row at the idle heartbeat, and returns to the fast heartbeat as
// soon as a message is sent.
func TestIdleMemberSendsHeartbeatsLessOften(t *testing.T) {
	c := settled(t, 3, Config{})
	published := func(length time.Duration) uint64 {
		was := c.members[2].driver.version
		c.net.Advance(length)
		return c.members[2].driver.version - was
	}
	c.net.Advance(1500 * time.Millisecond)
	if n := published(time.Second); n < 9 || n > 12 {
		t.Errorf("%d rows in an idle second, want 10", n)
	}
	if err := c.members[0].send(fabric.ClassAgreed, 1); err != nil {
		t.Fatal(err)
	}
	if n := published(500 * time.Millisecond); n < 45 || n > 60 {
		t.Errorf("%d rows in half a second after a message, want 50", n)
	}
	c.net.Advance(1500 * time.Millisecond)
	c.members[2].driver.endpoint.SetIdleAfter(c.members[2].now(), 100*time.Millisecond)
	if err := c.members[0].send(fabric.ClassAgreed, 2); err != nil {
		t.Fatal(err)
	}
	if n := published(500 * time.Millisecond); n < 12 || n > 20 {
		t.Errorf("%d rows in half a second after a message with IdleAfter=100ms, want 14", n)
	}
	if n := c.members[2].core.viewChange.Self(); n.Generation != 1 || c.err != nil {
		t.Errorf("%v, %v", n, c.err)
	}
}

// Rows and link events from members outside every configuration have no effect.
func TestInputFromNonMembersIsIgnored(t *testing.T) {
	c := settled(t, 3, Config{})
	e := c.members[0].driver.endpoint
	now := c.members[0].now()
	if newer, err := e.Row(now, &fabric.Row{Owner: 9, Incarnation: 1, Version: 1}, true); newer || err != nil {
		t.Errorf("%v, %v", newer, err)
	}
	e.Link(now, 9, true)
	e.Lost(now, 9, Send{})
	if err := e.SetConfig(now, viewchange.Config{}); !errors.Is(err, viewchange.ErrConfig) {
		t.Error(err)
	}
	if a := e.Take(now); len(a.Faults) > 0 || len(a.Sends) > 0 {
		t.Errorf("%+v", a)
	}
}

// The state retained for former members stays bounded as members are replaced.
func TestFormerMembersAreForgotten(t *testing.T) {
	c := settled(t, 3, Config{})
	m := c.members[0]
	e := m.driver.endpoint
	for k := range uint64(100) {
		id, now := fabric.MemberID(10+k), m.now()
		now.Mono += time.Duration(k) * time.Second
		if err := e.SetConfig(now, viewchange.Config{Epoch: 2 + k, Voters: []fabric.MemberID{1, 2, 3, id}}); err != nil {
			t.Fatal(err)
		}
		e.Link(now, id, true)
		row := fabric.Row{Owner: id, Incarnation: 1, Version: 1}
		if _, err := e.Row(now, &row, true); err != nil {
			t.Fatal(err)
		}
		m.driver.forwardRow(id, &row, true)
		e.Link(now, id, false)
		behind, err := viewchange.New(viewchange.Settings{
			Self:        1000 + id,
			Incarnation: 1,
			Config:      viewchange.Config{Epoch: 1, Voters: []fabric.MemberID{1}},
		}, nil)
		if err != nil {
			t.Fatal(err)
		}
		e.Link(now, 1000+id, true)
		_, _ = e.Row(now, &fabric.Row{Owner: 1000 + id, Incarnation: 1, Version: 1, Sections: behind.AppendSection(nil)}, true)
		e.Link(now, 1000+id, false)
	}
	if n := len(m.driver.rowForwards); n == 0 || n > 2*len(e.peers) {
		t.Errorf("row forwarding state is retained for %d pairs of members, want at least 1 and at most twice the number of peers", n)
	}
	if n := len(e.up) + len(e.notifyAgainAt); n > 2*len(e.peers) {
		t.Errorf("too much state is retained: %d links, %d notified non-members", len(e.up), len(e.notifyAgainAt))
	}
}

// A member forwards a forged row that gives another member the highest possible
// incarnation. The victim's own updates must still be accepted. They must also be accepted after
// the port reports a restart with a lower incarnation.
func TestForgedIncarnationDoesNotSilenceMember(t *testing.T) {
	c := settled(t, 3, Config{})
	e, now := c.members[0].driver.endpoint, c.members[0].now()
	row := func(incarnation, version uint64) *fabric.Row {
		return &fabric.Row{Owner: 2, Incarnation: incarnation, Version: version, Sections: c.members[1].driver.endpoint.AppendSection(nil)}
	}
	hears := func(what string, r *fabric.Row, direct, want bool) {
		t.Helper()
		if newer, _ := e.Row(now, r, direct); newer != want {
			t.Errorf("%s: Row() returned newer = %v, want the opposite", what, newer)
		}
	}
	real := c.members[1].port.Incarnation()
	hears("forged relayed row", row(math.MaxUint64, 1), false, true)
	hears("direct row", row(real, 1000), true, true)
	hears("next direct row", row(real, 1001), true, true)
	if !e.core.viewChange.KnowsView(2) {
		t.Error("KnowsView(2) = false after member 2 sent its own row")
	}
	hears("direct row with the highest incarnation", row(math.MaxUint64, 1), true, true)
	hears("row of an earlier incarnation", row(real, 1002), true, false)
	e.Restarted(2)
	hears("row after Restarted", row(real+1, 1), true, true)
}

// Two members are removed while they are unreachable. One of them keeps dropping all frames, which
// must not prevent the other from learning the new view.
func TestRemovedMembersAreSentTheView(t *testing.T) {
	c := settled(t, 5, Config{})
	c.cutAllBut([][2]int{{1, 2}, {2, 3}, {3, 1}})
	for _, m := range c.members[:3] {
		if err := m.driver.endpoint.SetConfig(m.now(), viewchange.Config{Epoch: 2, Voters: []fabric.MemberID{1, 2, 3}}); err != nil {
			t.Fatal(err)
		}
		m.act()
	}
	left := func() bool {
		for _, m := range c.members[:3] {
			if len(m.core.view.Members) != 3 || m.driver.endpoint.peer(4) != nil {
				return false
			}
		}
		return true
	}
	if !c.until(5*time.Second, left) {
		t.Fatalf("members 4 and 5 were not removed: %s", c.dump())
	}
	c.drop = func(_, to fabric.MemberID, _ *fabric.Frame) bool { return to == 4 }
	c.net.Heal()
	if !c.until(10*time.Second, func() bool { return c.members[4].core.viewID == c.members[0].core.viewID }) {
		t.Errorf("member 5 did not learn the new view: %s", c.dump())
	}
}

// A voter that the newest configuration removes remains a peer, and its rows remain valid,
// until a view with that configuration is installed.
func TestRemovedVoterRemainsPeerUntilViewChanges(t *testing.T) {
	c := settled(t, 4, Config{})
	m := c.members[0]
	e := m.driver.endpoint
	c.epoch = 1
	if err := e.SetConfig(m.now(), viewchange.Config{Epoch: 2, Voters: []fabric.MemberID{1, 2, 3}}); err != nil {
		t.Fatal(err)
	}
	version := e.peer(4).version
	row := fabric.Row{Owner: 4, Incarnation: c.members[3].port.Incarnation(), Version: version}
	if e.Take(m.now()); e.peer(4) == nil || e.peer(4).version != version {
		t.Fatal("member 4 was dropped from the peers before the view changed")
	}
	if newer, _ := e.Row(m.now(), &row, false); newer {
		t.Error("an old row of member 4 was treated as new")
	}
	c.configure([]int{0, 1, 2})
	if !c.until(time.Second, func() bool { return len(m.core.view.Members) == 3 && e.peer(4) == nil }) {
		t.Errorf("member 4 was not removed: %s", c.dump())
	}
}

// A member that a majority suspects cannot rejoin, even if it considers itself healthy.
func TestSuspectedMemberCannotRejoin(t *testing.T) {
	c := settled(t, 3, Config{StallAfter: 4 * time.Second})
	for _, m := range c.members[:2] {
		m.driver.endpoint.suspectForStall(m.driver.endpoint.peer(3))
		m.act()
	}
	c.net.Advance(3 * time.Second)
	if v := c.members[0].core.view; v.Number != 2 || len(v.Members) != 2 {
		t.Errorf("view %d has %d members, want view 2 with 2 members", v.Number, len(v.Members))
	}
	if !c.until(3*time.Second, c.allInView) {
		t.Errorf("member 3 did not rejoin after the suspicion expired: %s", c.dump())
	}
}

// With ExternalConfig, the last remaining member forms a view on its own after all others have been
// removed and are unresponsive. New members can then join it.
func TestLastMemberFormsNewViewAfterMajorityIsRemoved(t *testing.T) {
	for _, follow := range []bool{true, false} {
		cfg := Config{}
		cfg.Settings.ExternalConfig = follow
		c := settled(t, 3, cfg)
		m := c.members[0]
		for id := range fabric.MemberID(2) {
			c.net.Pause(2 + id)
		}
		if err := m.driver.endpoint.SetConfig(m.now(), viewchange.Config{Epoch: 2, Voters: []fabric.MemberID{1}}); err != nil {
			t.Fatal(err)
		}
		m.act()
		if c.until(5*time.Second, func() bool { return m.core.rank >= 0 && len(m.core.view.Members) == 1 }) != follow {
			t.Fatalf("ExternalConfig=%v: want a single-member view only with ExternalConfig: %s", follow, c.dump())
		}
		for id := range fabric.MemberID(2) {
			c.net.Resume(2 + id)
		}
		c.epoch = 2
		c.configure([]int{0, 1, 2})
		if !c.until(5*time.Second, c.allInView) {
			t.Errorf("ExternalConfig=%v: members 2 and 3 did not rejoin: %s", follow, c.dump())
		}
	}
}
