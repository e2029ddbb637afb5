package ordered

import (
	"errors"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/sim"
)

// settled is a cluster in its first view.
func settled(t *testing.T, n int, cfg EndpointConfig) *cluster {
	c := newCluster(t, n, sim.Config{Seed: 1, Faults: sim.Faults{Delay: 200 * time.Microsecond}}, cfg)
	if !c.until(2*time.Second, c.allInView) || c.err != nil {
		t.Fatalf("no view: %v", c.err)
	}
	return c
}

// TestTimestampBeyondMaxClockSkewIsRejected: a stamp beyond MaxAhead is refused before it has any effect, as one
// bad stamp must not set all clocks off. Its sender is suspected. What the port says of its clock makes no difference.
func TestTimestampBeyondMaxClockSkewIsRejected(t *testing.T) {
	for _, logical := range []bool{true, false} {
		c := settled(t, 3, EndpointConfig{})
		m := c.members[0]
		e := m.driver.endpoint
		now := m.now()
		now.Clock.Logical, now.Clock.Error = logical, 0
		most := e.cfg.MaxClockSkew
		l := message{from: e.core.view.Members[1], view: e.core.viewID, seq: 1, class: fabric.ClassAgreed, timestamp: fabric.Timestamp{Time: now.Clock.Nanos + int64(most) + 1}}
		f := fabric.Frame{Header: fabric.Header{Class: l.class, Stream: l.seq, Timestamp: l.timestamp, Has: fabric.HasTimestamp}, Body: appendMessage(nil, &l, 2)}
		if err := e.Frame(now, 2, &f, true); !errors.Is(err, ErrClockSkew) {
			t.Errorf("logical %v: %v", logical, err)
		}
		a := e.Take(now)
		if len(a.Faults) != 1 || a.Faults[0].Member != 2 || !slices.Equal(e.suspects, []fabric.MemberID{2}) {
			t.Errorf("logical %v: faults %v, suspects %v", logical, a.Faults, e.suspects)
		}
		if b := e.core.barrier.Barrier(); b.Time > now.Clock.Nanos+int64(time.Second) {
			t.Errorf("logical %v: the barrier is %v ahead", logical, time.Duration(b.Time-now.Clock.Nanos))
		}
		l.timestamp.Time--
		f.Timestamp, f.Body = l.timestamp, appendMessage(nil, &l, 2)
		if err := e.Frame(now, 2, &f, true); err != nil {
			t.Errorf("logical %v: just not ahead: %v", logical, err)
		}
	}
}

// TestProposersTakeTurns: of several voters that want a new view the first proposes it, and if it
// cannot, the next one.
func TestProposersTakeTurns(t *testing.T) {
	for _, first := range []int{0, 1} {
		c := settled(t, 5, EndpointConfig{})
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
			t.Fatalf("no view without the dead: %s", c.dump())
		}
		for i, m := range rest {
			if tries := m.driver.endpoint.proposer.proposals; (tries > 0) != (i == 0) {
				t.Errorf("first %d: member %v proposed %d times", first+1, m.id, tries)
			}
		}
	}
}

// TestNewVoterWaitsWithoutSpinning: a voter that hears of its role before the others cannot propose yet. It
// waits until they know, without more work than before.
func TestNewVoterWaitsWithoutSpinning(t *testing.T) {
	const joinWait = 100 * time.Millisecond
	c := settled(t, 4, EndpointConfig{JoinWait: joinWait})
	c.epoch = 1
	c.configure([]int{1, 2, 3})
	early := c.members[0]
	if !c.until(2*time.Second, func() bool { return len(early.core.view.Members) == 3 }) {
		t.Fatalf("it is not left out: %s", c.dump())
	}
	events := func() uint64 {
		was := c.net.Events()
		c.net.Advance(joinWait)
		return c.net.Events() - was
	}
	usual := events()
	if err := early.driver.endpoint.SetConfig(early.now(), barrier.Config{Epoch: c.epoch + 1, Voters: []fabric.MemberID{1, 2, 3, 4}}); err != nil {
		t.Fatal(err)
	}
	early.act()
	c.net.Advance(2 * joinWait)
	if n := events(); n > 2*usual {
		t.Errorf("%d events in %v, %d before it was told", n, joinWait, usual)
	}
	c.configure([]int{0, 1, 2, 3})
	if !c.until(2*time.Second, c.allInView) {
		t.Errorf("it does not join: %s", c.dump())
	}
}

// TestIdleMemberPublishesLessOften: an idle member publishes its row rarely, and often again as soon as something is sent.
func TestIdleMemberPublishesLessOften(t *testing.T) {
	c := settled(t, 3, EndpointConfig{})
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
		t.Errorf("%d rows in half a second after a message when it idles after 0.1 s, want 14", n)
	}
	if n := c.members[2].core.barrier.Self(); n.Generation != 1 || c.err != nil {
		t.Errorf("%v, %v", n, c.err)
	}
}

// TestInputFromNonMembersIsIgnored: rows and links of members of no configuration change nothing.
func TestInputFromNonMembersIsIgnored(t *testing.T) {
	c := settled(t, 3, EndpointConfig{})
	e := c.members[0].driver.endpoint
	now := c.members[0].now()
	if newer, err := e.Row(now, &fabric.Row{Owner: 9, Incarnation: 1, Version: 1}, true); newer || err != nil {
		t.Errorf("%v, %v", newer, err)
	}
	e.Link(now, 9, true)
	e.Lost(now, 9, Send{})
	if err := e.SetConfig(now, barrier.Config{}); !errors.Is(err, barrier.ErrConfig) {
		t.Error(err)
	}
	if a := e.Take(now); len(a.Faults) > 0 || len(a.Sends) > 0 {
		t.Errorf("%+v", a)
	}
}

// TestFormerMembersAreForgotten: members come and go, and what is kept of former ones is bounded.
func TestFormerMembersAreForgotten(t *testing.T) {
	c := settled(t, 3, EndpointConfig{})
	m := c.members[0]
	e := m.driver.endpoint
	for k := range uint64(100) {
		id, now := fabric.MemberID(10+k), m.now()
		now.Mono += time.Duration(k) * time.Second
		if err := e.SetConfig(now, barrier.Config{Epoch: 2 + k, Voters: []fabric.MemberID{1, 2, 3, id}}); err != nil {
			t.Fatal(err)
		}
		e.Link(now, id, true)
		e.Relay(now, id, true)
		row := fabric.Row{Owner: id, Incarnation: 1, Version: 1}
		if _, err := e.Row(now, &row, true); err != nil {
			t.Fatal(err)
		}
		m.driver.forwardRow(id, &row, true)
		e.Link(now, id, false)
		e.Relay(now, id, false)
		behind, err := barrier.New(barrier.Settings{Self: 1000 + id, Incarnation: 1, Config: barrier.Config{Epoch: 1, Voters: []fabric.MemberID{1}}}, nil)
		if err != nil {
			t.Fatal(err)
		}
		e.Link(now, 1000+id, true)
		_, _ = e.Row(now, &fabric.Row{Owner: 1000 + id, Incarnation: 1, Version: 1, Sections: behind.AppendSection(nil)}, true)
		e.Link(now, 1000+id, false)
	}
	if n := len(m.driver.rowForwards); n == 0 || n > 2*len(e.peers) {
		t.Errorf("rows are kept for %d pairs of members", n)
	}
	if n := len(e.up) + len(e.relayed) + len(e.notifyAgainAt); n > 2*len(e.peers) {
		t.Errorf("%d links are up, %d by others, %d strangers were told", len(e.up), len(e.relayed), len(e.notifyAgainAt))
	}
}

// TestForgedIncarnationDoesNotSilenceMember: a member forwards a row with the highest possible incarnation of
// another one. That one is heard all the same, also after it has restarted with a lower one that a
// port reported.
func TestForgedIncarnationDoesNotSilenceMember(t *testing.T) {
	c := settled(t, 3, EndpointConfig{})
	e, now := c.members[0].driver.endpoint, c.members[0].now()
	row := func(incarnation, version uint64) *fabric.Row {
		return &fabric.Row{Owner: 2, Incarnation: incarnation, Version: version, Sections: c.members[1].driver.endpoint.AppendSection(nil)}
	}
	hears := func(what string, r *fabric.Row, direct, want bool) {
		t.Helper()
		if newer, _ := e.Row(now, r, direct); newer != want {
			t.Errorf("%s: it counts: %v", what, newer)
		}
	}
	real := c.members[1].port.Incarnation()
	hears("what another one says", row(math.MaxUint64, 1), false, true)
	hears("its own word", row(real, 1000), true, true)
	hears("its next row", row(real, 1001), true, true)
	if !e.core.barrier.KnowsView(2) {
		t.Error("its row is not that of the member of the view")
	}
	hears("the highest, its own word", row(math.MaxUint64, 1), true, true)
	hears("a late row", row(real, 1002), true, false)
	e.Restarted(2)
	hears("another process", row(real+1, 1), true, true)
}

// TestRemovedMembersAreSentTheView: two members were left out while nobody reached them. One of them takes no
// frames; the other still learns of the view.
func TestRemovedMembersAreSentTheView(t *testing.T) {
	c := settled(t, 5, EndpointConfig{})
	c.cutAllBut([][2]int{{1, 2}, {2, 3}, {3, 1}})
	for _, m := range c.members[:3] {
		if err := m.driver.endpoint.SetConfig(m.now(), barrier.Config{Epoch: 2, Voters: []fabric.MemberID{1, 2, 3}}); err != nil {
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
		t.Fatalf("they are still in: %s", c.dump())
	}
	c.drop = func(_, to fabric.MemberID, _ *fabric.Frame) bool { return to == 4 }
	c.net.Heal()
	if !c.until(10*time.Second, func() bool { return c.members[4].core.viewID == c.members[0].core.viewID }) {
		t.Errorf("it is not told: %s", c.dump())
	}
}

// TestRemovedVoterRemainsPeerUntilViewChanges: a member that is no voter in the newest configuration is heard, and
// its rows are valid, until a view with that configuration is in force.
func TestRemovedVoterRemainsPeerUntilViewChanges(t *testing.T) {
	c := settled(t, 4, EndpointConfig{})
	m := c.members[0]
	e := m.driver.endpoint
	c.epoch = 1
	if err := e.SetConfig(m.now(), barrier.Config{Epoch: 2, Voters: []fabric.MemberID{1, 2, 3}}); err != nil {
		t.Fatal(err)
	}
	version := e.peer(4).version
	row := fabric.Row{Owner: 4, Incarnation: c.members[3].port.Incarnation(), Version: version}
	if e.Take(m.now()); e.peer(4) == nil || e.peer(4).version != version {
		t.Fatal("the member that leaves is forgotten before it has left")
	}
	if newer, _ := e.Row(m.now(), &row, false); newer {
		t.Error("an old row of it is new")
	}
	c.configure([]int{0, 1, 2})
	if !c.until(time.Second, func() bool { return len(m.core.view.Members) == 3 && e.peer(4) == nil }) {
		t.Errorf("it has not left: %s", c.dump())
	}
}

// TestSuspectedMemberCannotRejoin: a member that a majority suspects does not join, whatever it thinks of
// itself.
func TestSuspectedMemberCannotRejoin(t *testing.T) {
	c := settled(t, 3, EndpointConfig{StallAfter: 4 * time.Second})
	for _, m := range c.members[:2] {
		m.driver.endpoint.suspectForStall(m.driver.endpoint.peer(3))
		m.act()
	}
	c.net.Advance(3 * time.Second)
	if v := c.members[0].core.view; v.Number != 2 || len(v.Members) != 2 {
		t.Errorf("view %d has %d members, want the second one to have two", v.Number, len(v.Members))
	}
	if !c.until(3*time.Second, c.allInView) {
		t.Errorf("it does not come back: %s", c.dump())
	}
}

// TestViewsRestartAfterQuorumIsRemoved: when all others are removed and gone, the member that is left has a view alone,
// if the configuration is decided elsewhere. The next members join it.
func TestViewsRestartAfterQuorumIsRemoved(t *testing.T) {
	for _, follow := range []bool{true, false} {
		cfg := EndpointConfig{}
		cfg.Settings.ExternalConfig = follow
		c := settled(t, 3, cfg)
		m := c.members[0]
		for id := range fabric.MemberID(2) {
			c.net.Pause(2 + id)
		}
		if err := m.driver.endpoint.SetConfig(m.now(), barrier.Config{Epoch: 2, Voters: []fabric.MemberID{1}}); err != nil {
			t.Fatal(err)
		}
		m.act()
		if c.until(5*time.Second, func() bool { return m.core.rank >= 0 && len(m.core.view.Members) == 1 }) != follow {
			t.Fatalf("follow %v: %s", follow, c.dump())
		}
		for id := range fabric.MemberID(2) {
			c.net.Resume(2 + id)
		}
		c.epoch = 2
		c.configure([]int{0, 1, 2})
		if !c.until(5*time.Second, c.allInView) {
			t.Errorf("follow %v: they do not join: %s", follow, c.dump())
		}
	}
}

// TestExcludeAfterDelaysViewChange: the view without a dead member comes that much later.
func TestExcludeAfterDelaysViewChange(t *testing.T) {
	took := func(after time.Duration) time.Duration {
		c := settled(t, 3, EndpointConfig{ExcludeAfter: after})
		c.net.Advance(100 * time.Millisecond)
		begin := c.net.Now()
		c.net.Kill(3)
		if !c.until(time.Second, func() bool { return len(c.members[0].core.view.Members) == 2 }) {
			t.Fatalf("it is not left out: %v", c.err)
		}
		return c.net.Now() - begin
	}
	const after = 30 * time.Millisecond
	if by := took(after) - took(0); by != after {
		t.Errorf("it comes %v later, want %v", by, after)
	}
}
