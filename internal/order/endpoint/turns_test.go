package endpoint

import (
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/internal/order/viewchange"
)

func withTurns(cfg Config) Config {
	cfg.Turns = true
	return cfg
}

// idleWithTurns returns a cluster whose members take turns, and have changed to the idle heartbeat.
func idleWithTurns(t *testing.T, n int, cfg Config) *cluster {
	t.Helper()
	c := settled(t, n, withTurns(cfg))
	c.pass(2 * time.Second)
	return c
}

// dropTo returns a value for cluster.drop that discards the messages for the given members after their
// ports have acknowledged them. Rows and views still arrive.
func dropTo(ids ...fabric.MemberID) func(from, to fabric.MemberID, f *fabric.Frame) bool {
	return func(_, to fabric.MemberID, f *fabric.Frame) bool { return slices.Contains(ids, to) && f.Body[0] == 0 }
}

// mustSend sends an agreed frame and returns its body.
func (m *member) mustSend(t *testing.T) (body string) {
	t.Helper()
	number := uint64(len(m.c.sent))
	body = name(m.core.viewChange.Self(), number)
	if err := m.send(fabric.ClassAgreed, number); err != nil {
		t.Fatalf("member %v cannot send: %v", m.id, err)
	}
	return body
}

// openTurn sends a frame, and waits until the sender knows that all members have delivered it.
func (m *member) openTurn(t *testing.T) {
	t.Helper()
	m.mustSend(t)
	m.c.pass(time.Millisecond)
	if m.core.viewChange.Safe().Before(m.driver.endpoint.LastSent()) {
		t.Fatalf("member %v has not learned that its turn was granted:%s", m.id, m.c.dump())
	}
}

// hasDelivered reports whether the current instance of the member has delivered a message.
func (m *member) hasDelivered(body string) bool {
	return slices.ContainsFunc(m.log, func(e Event) bool { return string(e.Body) == body })
}

func TestFramesOfTurnAreDeliveredAfterOneDelayAtIdleHeartbeat(t *testing.T) {
	const delay = 200 * time.Microsecond // that of settled
	c := idleWithTurns(t, 5, Config{})

	for _, sender := range c.members {
		sender.openTurn(t)
		for range 20 {
			c.pass(7 * time.Millisecond)
			body := sender.mustSend(t)
			c.net.Advance(delay)
			for _, m := range c.members {
				if m != sender && !m.hasDelivered(body) {
					t.Fatalf("member %v has not delivered %q on arrival", m.id, body)
				}
				if e := m.driver.endpoint; e.pace.heartbeat != e.cfg.IdleHeartbeat {
					t.Fatalf("member %v has changed to a heartbeat of %v", m.id, e.pace.heartbeat)
				}
			}
		}
	}
}

// Receivers keep a frame until they know that all others have it. The sender is fast enough to fill
// their memory before the next heartbeat.
func TestReceiversDropFramesOfFastSenderBetweenHeartbeats(t *testing.T) {
	for name, size := range map[string]int{"small frames": 1, "large frames": 64 << 10} {
		t.Run(name, func(t *testing.T) {
			// The simulator would otherwise soon pass each row on to the members that it was not meant for.
			network := sim.Config{Seed: 1, Faults: sim.Faults{Delay: 200 * time.Microsecond}, RowInterval: time.Minute}
			c := newCluster(t, 3, network, withTurns(Config{}))
			c.pass(2*time.Second + 50*time.Millisecond) // between two idle heartbeats
			m := c.members[0]
			m.openTurn(t)
			c.pass(5 * time.Millisecond) // until no row is being retransmitted
			c.unchecked = true

			between := min(MaxWindow/16, MaxWindowBytes/16/size)
			body := make([]byte, size)
			for range 3 * between {
				if _, err := m.driver.endpoint.Send(m.now(), fabric.ClassAgreed, body); err != nil {
					t.Fatal(err)
				}
				m.act()
				c.net.Advance(8 * time.Millisecond / time.Duration(3*between))
			}

			for _, receiver := range c.members[1:] {
				if n := len(receiver.core.streams[0].messages); n > 3*between/2 {
					t.Errorf("member %v keeps %d frames, want about %d at most", receiver.id, n, between)
				}
			}
		})
	}
}

func TestSuspectExcludesDeadMemberBeforeItMissesHeartbeats(t *testing.T) {
	c := idleWithTurns(t, 3, Config{})
	c.net.Kill(3)
	c.pass(time.Millisecond)

	for _, m := range c.members[:2] {
		m.driver.endpoint.Suspect(m.now(), 3)
		m.act()
	}
	c.members[0].awaitView(t, viewChangeTime, 1, 2)
}

func TestSuspectLastsUntilPeerIsHeard(t *testing.T) {
	c := idleWithTurns(t, 3, Config{})
	m := c.members[0]
	e := m.driver.endpoint
	id := m.core.viewID

	e.Suspect(m.now(), 3)
	m.act()
	if !slices.Equal(e.suspects, []fabric.MemberID{3}) {
		t.Errorf("the suspects are %v, want member 3", e.suspects)
	}

	c.pass(e.cfg.IdleHeartbeat + time.Millisecond)
	if len(e.suspects) > 0 || m.core.viewID != id {
		t.Errorf("one heartbeat later, want no suspects and the same view:%s", c.dump())
	}
}

func TestReroutedRetransmitsExactlyTheFramesThatPeerLacks(t *testing.T) {
	c := idleWithTurns(t, 3, Config{})
	m := c.members[0]
	m.openTurn(t)

	c.drop = dropTo(3)
	m.mustSend(t)
	last := m.mustSend(t)
	c.pass(time.Millisecond)

	arrived := map[fabric.MemberID][]uint64{}
	c.drop = func(_, to fabric.MemberID, f *fabric.Frame) bool {
		arrived[to] = append(arrived[to], f.Stream)
		return false
	}
	m.driver.endpoint.Rerouted(m.now(), 2)
	m.driver.endpoint.Rerouted(m.now(), 3)
	m.act()
	c.pass(time.Millisecond)

	if len(arrived[2]) > 0 || !slices.Equal(arrived[3], []uint64{2, 3}) {
		t.Errorf("these frames arrived again: %v, want only frames 2 and 3 at member 3", arrived)
	}
	if !c.members[2].hasDelivered(last) {
		t.Errorf("member 3 has not delivered %q", last)
	}
}

func TestReroutedRetransmitsFramesThatViewChangeWaitsFor(t *testing.T) {
	c := idleWithTurns(t, 3, Config{})
	m := c.members[0]
	m.openTurn(t)

	c.drop = dropTo(2)
	m.mustSend(t)
	c.net.Kill(3)
	if !c.until(time.Second, m.core.viewChange.Wedged) {
		t.Fatalf("no view change has begun:%s", c.dump())
	}
	c.pass(10 * time.Millisecond)

	c.drop = nil
	m.driver.endpoint.Rerouted(m.now(), 2)
	m.act()
	m.awaitView(t, 5*time.Millisecond, 1, 2)
}

func TestRefusedFramesAreRetransmittedInSmallBatches(t *testing.T) {
	c := idleWithTurns(t, 3, Config{})
	e := c.members[0].driver.endpoint
	now := c.members[0].now()

	const frames = 2*maxRetries + 5
	for range frames {
		if _, err := e.Send(now, fabric.ClassAgreed, nil); err != nil {
			t.Fatal(err)
		}
	}
	for _, s := range e.Take(now).Sends {
		e.Lost(now, 3, s)
	}

	var batches []int
	for range 4 {
		now.Mono += retryAfter
		batches = append(batches, len(e.Take(now).Sends))
	}
	if want := []int{maxRetries, maxRetries, 5, 0}; !slices.Equal(batches, want) {
		t.Errorf("the retransmissions came in batches of %v, want %v", batches, want)
	}
}

// A forwarded frame is not authenticated, so member 2 could have forged this one.
func TestForwardedFrameOfMemberThatStaysIsIgnoredWithTurns(t *testing.T) {
	for _, turns := range []bool{false, true} {
		cfg := Config{}
		cfg.Turns = turns
		m := settled(t, 3, cfg).members[0]

		forged := message{
			from:      m.core.view.Members[2],
			view:      m.core.viewID,
			seq:       1,
			class:     fabric.ClassAgreed,
			timestamp: fabric.Timestamp{Time: m.now().Clock.Nanos + int64(time.Second)},
		}
		f := fabric.Frame{
			Header: fabric.Header{Class: forged.class, Stream: 1, Timestamp: forged.timestamp, Has: fabric.HasTimestamp},
			Body:   appendMessage(nil, &forged, 2),
		}
		if err := m.driver.endpoint.Frame(m.now(), 2, &f, true); err != nil {
			t.Fatal(err)
		}
		if admitted := m.core.viewChange.Received(2) == 1; admitted == turns {
			t.Errorf("Turns = %v: admitted = %v", turns, admitted)
		}
	}
}

func TestLastFrameOfCrashedSenderIsForwardedAndMarkedWithTurns(t *testing.T) {
	c := idleWithTurns(t, 3, Config{})
	sender := c.members[2]
	sender.openTurn(t)

	c.net.Cut(3, 2)
	body := sender.mustSend(t)
	c.pass(time.Millisecond)
	c.net.Kill(3)

	m := c.members[1]
	m.awaitView(t, time.Second, 1, 2)
	forwarded := func(e Event) bool { return string(e.Body) == body && e.Relayed }
	if !slices.ContainsFunc(m.log, forwarded) {
		t.Errorf("member 2 has not delivered %q as a relayed message: %v", body, m.log)
	}
}

// The caller publishes the row more often than the heartbeat asks for, and no row ever changes.
func TestReservationIsRenewedWhileRowIsPublishedForOtherReasons(t *testing.T) {
	c := idleWithTurns(t, 3, Config{})
	c.members[0].openTurn(t)

	for end := c.net.Now() + 3*viewchange.ReservationLength; c.net.Now() < end; {
		c.net.Advance(50 * time.Millisecond)
		for _, m := range c.members {
			m.driver.publish(&Actions{Publish: true})
			m.driver.endpoint.Published(m.now())
			if !m.core.viewChange.CanSend() {
				t.Fatalf("member %v cannot send after %v", m.id, c.net.Now())
			}
		}
	}
	c.members[1].openTurn(t)
}
