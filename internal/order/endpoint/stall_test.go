package endpoint

import (
	"encoding/binary"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/internal/base/sectionid"
)

// exchange sends from the given members for the duration d, and returns the number of events that
// each member delivers in that time.
func (c *cluster) exchange(d time.Duration, number *uint64, who ...int) (delivered []int) {
	for _, m := range c.members {
		delivered = append(delivered, -len(m.log))
	}
	for end := c.net.Now() + d; c.net.Now() < end; c.pass(20 * time.Millisecond) {
		for _, i := range who {
			*number++
			_ = c.members[i].send(fabric.ClassAgreed, *number) // the sender may be temporarily excluded
		}
	}
	for i, m := range c.members {
		delivered[i] += len(m.log)
	}
	return delivered
}

// A member that drops a frame after its port has acknowledged it cannot deliver later frames of
// that sender, even though it still receives all traffic. It must recover and resume delivery.
func TestMemberRecoversFromFrameDroppedAfterAck(t *testing.T) {
	const noon = 12 * time.Hour
	dropped := 0
	for name, lose := range map[string]func(*cluster, *uint64){
		"a frame is dropped": func(c *cluster, _ *uint64) {
			c.drop = func(from, to fabric.MemberID, f *fabric.Frame) bool {
				if from != 1 || to != 3 || dropped > 0 || f.Body[0] != 0 {
					return false
				}
				dropped++
				return true
			}
		},
		"the receiver's clock is briefly behind": func(c *cluster, number *uint64) {
			c.net.SetClock(3, noon-2*time.Hour, 0)
			c.exchange(200*time.Millisecond, number, 0)
			c.net.SetClock(3, noon, 0)
		},
	} {
		c := lan(t)
		for _, m := range c.members {
			c.net.SetClock(m.id, noon, 0)
		}
		c.pass(time.Second)
		number := uint64(0)
		lose(c, &number)
		if n := c.exchange(30*time.Second, &number, 0, 1, 2); n[2] < n[0]/2 {
			t.Errorf("%s: member 3 delivered %d messages, want at least half of member 1's %d: %s", name, n[2], n[0], c.dump())
		}
	}
	if dropped != 1 {
		t.Errorf("%d frames were dropped, want 1", dropped)
	}
}

// Under continuous traffic, members always lack the newest frames. They must not be suspected for
// that.
func TestBusyMemberIsNotSuspected(t *testing.T) {
	c := newCluster(t, 3, sim.Config{Seed: 1, Faults: sim.Faults{Delay: 20 * time.Millisecond}}, Config{})
	if !c.until(5*time.Second, c.allInView) {
		t.Fatal(c.err)
	}
	id := c.members[0].core.viewID
	for k := range uint64(2000) {
		for _, m := range c.members {
			_ = m.send(fabric.ClassAgreed, k)
		}
		c.net.Advance(2 * time.Millisecond)
	}
	if c.err != nil || c.members[0].core.viewID != id {
		t.Errorf("%v: %s", c.err, c.dump())
	}
}

// underreportingPort rewrites the row of member 3 to report that it has received none
// of its own frames.
type underreportingPort struct{ fabric.Port }

func (d underreportingPort) Publish(row fabric.Row, prompt []fabric.MemberID) error {
	const fixed = 128 // size of the fixed part of the state that package viewchange encodes
	s, _ := fabric.FindSection(row.Sections, sectionid.Barrier)
	v, rest := append([]byte{}, s.Value[:fixed]...), s.Value[fixed:]
	count, n := binary.Uvarint(rest)
	v, rest = binary.AppendUvarint(v, count), rest[n:]
	for i := range count {
		received, n := binary.Uvarint(rest)
		if rest = rest[n:]; i == 2 {
			received = 0
		}
		v = binary.AppendUvarint(v, received)
	}
	s.Value = append(v, rest...)
	row.Sections = fabric.AppendSection(nil, s)
	return d.Port.Publish(row, prompt)
}

// A member that underreports the frames it has received must not force the other members to retain
// all of its frames, because memory must stay bounded (invariant O5).
func TestMemberThatUnderreportsReceivedFramesIsExcluded(t *testing.T) {
	c := newCluster(t, 3, sim.Config{Seed: 1, Faults: sim.Faults{Delay: 200 * time.Microsecond}}, Config{})
	if !c.until(2*time.Second, c.allInView) {
		t.Fatal(c.err)
	}
	id := c.members[0].core.viewID
	c.members[2].driver.port = underreportingPort{c.members[2].driver.port}
	for k := range uint64(2000) {
		_ = c.members[2].send(fabric.ClassAgreed, k)
		_ = c.members[0].send(fabric.ClassAgreed, k)
		c.pass(4 * time.Millisecond)
	}
	if c.members[0].core.viewID == id {
		t.Errorf("member 3 was not excluded, and %d of its frames are retained: %s", len(c.members[0].core.streams[2].messages), c.dump())
	}
}

// The number of frames retained for one sender is bounded, regardless of what the sender reports.
func TestRetainedFramesPerMemberAreBounded(t *testing.T) {
	w := newWorld(3)
	w.settle()
	c := w.nodes[0].core
	var err error
	for seq := uint64(1); seq <= 3*MaxWindow && err == nil; seq++ {
		l := message{
			from:      c.view.Members[2],
			view:      c.viewID,
			seq:       seq,
			class:     fabric.ClassAgreed,
			timestamp: fabric.Timestamp{Time: c.view.Floor.Time + int64(seq)},
		}
		f := fabric.Frame{
			Header: fabric.Header{Class: l.class, Stream: l.seq, Timestamp: l.timestamp, Has: fabric.HasTimestamp},
			Body:   appendMessage(nil, &l, 3),
		}
		err = c.frame(3, &f)
		c.take()
	}
	if n := len(c.streams[2].messages); n != MaxWindow || err == nil {
		t.Errorf("%d frames of one member are retained, want %d and an error; error: %v", n, MaxWindow, err)
	}
}

// This test is like TestMemberRecoversFromFrameDroppedAfterAck, but only a bare majority is alive.
func TestBareMajorityRecoversFromDroppedFrame(t *testing.T) {
	c := lan(t)
	c.pass(time.Second)
	c.net.Kill(2)
	c.pass(2 * time.Second)
	number, dropped := uint64(0), 0
	if n := c.exchange(time.Second, &number, 0, 2); n[2] == 0 {
		t.Fatal("the two surviving members delivered nothing")
	}
	c.drop = func(from, to fabric.MemberID, f *fabric.Frame) bool {
		if from != 1 || to != 3 || dropped > 0 || f.Body[0] != 0 {
			return false
		}
		dropped++
		return true
	}
	c.exchange(time.Second, &number, 0, 2)
	c.exchange(time.Minute, &number, 0, 2)
	if n := c.exchange(10*time.Second, &number, 0, 2); n[0] == 0 || n[2] == 0 {
		t.Errorf("one minute later, members 1 and 3 delivered %d and %d messages in 10s: %s", n[0], n[2], c.dump())
	}
}

// This test is like TestMemberRecoversFromFrameDroppedAfterAck, but with two members whose windows
// are full, so that the member that lacks the frame receives nothing else either.
func TestDroppedFrameIsRetransmittedWhenWindowsAreFull(t *testing.T) {
	c := newCluster(t, 2, sim.Config{Seed: 1, Faults: sim.Faults{Delay: 200 * time.Microsecond}}, Config{Settings: Settings{Window: 4}})
	if !c.until(2*time.Second, c.allInView) {
		t.Fatal(c.err)
	}
	number, dropped := uint64(0), 0
	c.drop = func(from, to fabric.MemberID, f *fabric.Frame) bool {
		if from != 1 || dropped > 0 || f.Body[0] != 0 {
			return false
		}
		dropped++
		return true
	}
	c.exchange(10*time.Second, &number, 0, 1)
	if n := c.exchange(time.Second, &number, 0, 1); dropped != 1 || n[0] == 0 || n[1] == 0 {
		t.Errorf("%d frames dropped; 10s later, the members delivered %d and %d messages in 1s: %s", dropped, n[0], n[1], c.dump())
	}
}

// All frames from member 1 to member 2 are dropped for a while, so member 2 is suspected for
// increasingly long periods. No view can form without it, so it must get the missing frames as soon
// as the drops end.
func TestSuspectedMemberStillGetsRetransmissions(t *testing.T) {
	c := newCluster(t, 2, sim.Config{Seed: 1, Faults: sim.Faults{Delay: 200 * time.Microsecond}}, Config{Settings: Settings{Window: 4}})
	if !c.until(2*time.Second, c.allInView) {
		t.Fatal(c.err)
	}
	on := true
	c.drop = func(from, to fabric.MemberID, f *fabric.Frame) bool { return on && from == 1 && f.Body[0] == 0 }
	number := uint64(0)
	c.exchange(20*time.Second, &number, 0, 1)
	on = false
	c.exchange(2*time.Second, &number, 0, 1)
	if n := c.exchange(time.Second, &number, 0, 1); n[0] == 0 || n[1] == 0 {
		t.Errorf("2s after the drops ended, the members delivered %d and %d messages in 1s: %s", n[0], n[1], c.dump())
	}
}

// Member 3 crashes, and only member 1 has its last frame. The copy that member 1 sends to member 2
// to complete the view change is acknowledged and then dropped. Both members are needed for a view.
// With a long StallAfter, new ballots start before the retransmission is due.
func TestFrameDroppedDuringViewChangeIsRetransmitted(t *testing.T) {
	for _, stall := range []time.Duration{0, time.Second, 5 * time.Second, 15 * time.Second, 30 * time.Second} { // 0 selects the default
		medium := sim.Medium{Name: "lan", Rate: 1e9, Unsynchronised: true}
		c := newCluster(t, 3, sim.Config{Seed: 1, Medium: medium, Faults: sim.Faults{Delay: 200 * time.Microsecond}},
			Config{StallAfter: stall})
		if !c.until(2*time.Second, c.allInView) {
			t.Fatal(c.err)
		}
		c.pass(time.Second)
		dropped := 0
		c.drop = func(from, to fabric.MemberID, f *fabric.Frame) bool {
			if from != 1 || to != 2 || f.Body[0] != flagForwarded || dropped > 0 {
				return false
			}
			dropped++
			return true
		}
		c.net.Cut(3, 2)
		_ = c.members[2].send(fabric.ClassAgreed, 1)
		c.pass(2 * time.Millisecond)
		c.net.Kill(3)
		wait := time.Minute
		if stall > 0 {
			wait = 10 * stall
		}
		c.pass(wait)
		number := uint64(1)
		if n := c.exchange(10*time.Second, &number, 0, 1); dropped != 1 || n[0] == 0 || n[1] == 0 {
			t.Errorf("StallAfter %v: %d frames dropped; %v later, members 1 and 2 delivered %d and %d messages in 10s: %s",
				stall, dropped, wait, n[0], n[1], c.dump())
		}
	}
}

// The next ballot's cut can lack as many frames as the previous one, so the wait must restart explicitly.
func TestNewSuspicionRestartsWaitForCut(t *testing.T) {
	c := newCluster(t, 3, sim.Config{Seed: 1}, Config{})
	c.pass(time.Minute)
	e := c.members[0].driver.endpoint

	for _, l := range []*cutLag{&e.ownCutLag, &e.peers[0].stall.cutLag} {
		*l = cutLag{missing: 1}
		if !e.isOverdue(l) {
			t.Fatal("a wait of a minute is not overdue")
		}

		e.restartCutWaits()
		if e.isOverdue(l) {
			t.Error("the wait is still overdue after its restart")
		}
	}
}

// On high-latency links, a packet and its retransmission are occasionally both lost. Frames from
// other senders keep arriving meanwhile, so no member may be considered stalled.
func TestHighLatencyLossyLinksExcludeNobody(t *testing.T) {
	for _, delay := range []time.Duration{50 * time.Millisecond, 100 * time.Millisecond, 150 * time.Millisecond} {
		c := newCluster(t, 3, sim.Config{Seed: 7, Faults: sim.Faults{Delay: delay, Jitter: delay / 10, Loss: 0.02}}, Config{})
		if !c.until(10*time.Second, c.allInView) {
			t.Fatal(c.err)
		}
		c.unchecked = true
		id := c.members[0].core.viewID
		for end := c.net.Now() + time.Minute; c.net.Now() < end && c.err == nil; c.net.Advance(10 * time.Millisecond) {
			for _, m := range c.members {
				_, _ = m.driver.endpoint.Send(m.now(), fabric.ClassAgreed, nil)
				m.act()
			}
		}
		if now := c.members[0].core.viewID; c.err != nil || now != id {
			t.Errorf("delay %v: view after one minute = %v, want %v; error: %v", delay, now, id, c.err)
		}
	}
}
