package ordered

import (
	"encoding/binary"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/sim"
)

// exchange has members send for a while, and returns how many messages each delivers meanwhile.
func (c *cluster) exchange(d time.Duration, number *uint64, who ...int) (delivered []int) {
	for _, m := range c.members {
		delivered = append(delivered, -len(m.log))
	}
	for end := c.net.Now() + d; c.net.Now() < end; c.pass(20 * time.Millisecond) {
		for _, i := range who {
			*number++
			_ = c.members[i].send(fabric.ClassAgreed, *number) // it may be no member for a while
		}
	}
	for i, m := range c.members {
		delivered[i] += len(m.log)
	}
	return delivered
}

// TestMemberRecoversFromFrameDroppedAfterAck: a member that drops a frame which its port has acked can deliver nothing more
// of that sender, although it receives everything that others send. It is left out, and joins
// again.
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
		"its clock is behind for a moment": func(c *cluster, number *uint64) {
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
			t.Errorf("%s: member 3 delivers %d messages, the others %d: %s", name, n[2], n[0], c.dump())
		}
	}
	if dropped != 1 {
		t.Errorf("%d frames were dropped", dropped)
	}
}

// TestBusyMemberIsNotSuspected: members that always lack some frames, because more arrive, are not suspected.
func TestBusyMemberIsNotSuspected(t *testing.T) {
	c := newCluster(t, 3, sim.Config{Seed: 1, Faults: sim.Faults{Delay: 20 * time.Millisecond}}, EndpointConfig{})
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

// underreportingPort is the port of a member whose row says that it received none of its own frames.
type underreportingPort struct{ fabric.Port }

func (d underreportingPort) Publish(row fabric.Row, prompt []fabric.MemberID) error {
	const fixed = 128 // see barrier's section
	s, _ := fabric.FindSection(row.Sections, fabric.SectionBarrier)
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

// TestMemberThatUnderreportsReceivedFramesIsExcluded: such a member does not make the others keep everything that it ever sends (F3).
func TestMemberThatUnderreportsReceivedFramesIsExcluded(t *testing.T) {
	c := newCluster(t, 3, sim.Config{Seed: 1, Faults: sim.Faults{Delay: 200 * time.Microsecond}}, EndpointConfig{})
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
		t.Errorf("it is not left out: %d frames are kept: %s", len(c.members[0].core.streams[2].messages), c.dump())
	}
}

// TestRetainedFramesPerMemberAreBounded: what is kept of one member is bounded, whatever its rows say.
func TestRetainedFramesPerMemberAreBounded(t *testing.T) {
	w := newWorld(3)
	w.settle()
	c := w.nodes[0].core
	var err error
	for seq := uint64(1); seq <= 3*MaxWindow && err == nil; seq++ {
		l := message{from: c.view.Members[2], view: c.viewID, seq: seq, class: fabric.ClassAgreed, timestamp: fabric.Timestamp{Time: c.view.Floor.Time + int64(seq)}}
		f := fabric.Frame{Header: fabric.Header{Class: l.class, Stream: l.seq, Timestamp: l.timestamp, Has: fabric.HasTimestamp}, Body: appendMessage(nil, &l, 3)}
		err = c.frame(3, &f)
		c.take()
	}
	if n := len(c.streams[2].messages); n != MaxWindow || err == nil {
		t.Errorf("%d frames of one member are kept, want %d; %v", n, MaxWindow, err)
	}
}

// TestBareMajorityRecoversFromDroppedFrame: as TestLostAfterAck, with just a majority left.
func TestBareMajorityRecoversFromDroppedFrame(t *testing.T) {
	c := lan(t)
	c.pass(time.Second)
	c.net.Kill(2)
	c.pass(2 * time.Second)
	number, dropped := uint64(0), 0
	if n := c.exchange(time.Second, &number, 0, 2); n[2] == 0 {
		t.Fatal("there is no view of the two")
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
		t.Errorf("after a minute members 1 and 3 deliver %d and %d messages in 10 s: %s", n[0], n[2], c.dump())
	}
}

// TestDroppedFrameIsRetransmittedWhenWindowsAreFull: as TestLostAfterAck, with two members whose windows are full, so that the one
// that lacks the frame receives nothing else meanwhile.
func TestDroppedFrameIsRetransmittedWhenWindowsAreFull(t *testing.T) {
	c := newCluster(t, 2, sim.Config{Seed: 1, Faults: sim.Faults{Delay: 200 * time.Microsecond}}, EndpointConfig{Settings: Settings{Window: 4}})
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
		t.Errorf("%d dropped; after 10 s they deliver %d and %d messages in a second: %s", dropped, n[0], n[1], c.dump())
	}
}

// TestSuspectedMemberStillGetsRetransmissions: everything that 1 sends to 2 is dropped for a while, so 2 is suspected
// for longer and longer. There is no view without it: it gets what it lacks as soon as it can
// receive again.
func TestSuspectedMemberStillGetsRetransmissions(t *testing.T) {
	c := newCluster(t, 2, sim.Config{Seed: 1, Faults: sim.Faults{Delay: 200 * time.Microsecond}}, EndpointConfig{Settings: Settings{Window: 4}})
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
		t.Errorf("2 s later they deliver %d and %d messages in a second: %s", n[0], n[1], c.dump())
	}
}

// TestDroppedCutRepairIsRetransmitted: member 3 dies, and only member 1 has its last frame. What 1 sends to 2 for the
// cut is acked and dropped. Both are needed for a view. With a long StallAfter further ballots come
// meanwhile.
func TestDroppedCutRepairIsRetransmitted(t *testing.T) {
	for _, stall := range []time.Duration{0, time.Second, 5 * time.Second, 15 * time.Second, 30 * time.Second} { // 0: the default
		medium := sim.Medium{Name: "lan", Rate: 1e9, Unsynchronised: true}
		c := newCluster(t, 3, sim.Config{Seed: 1, Medium: medium, Faults: sim.Faults{Delay: 200 * time.Microsecond}}, EndpointConfig{StallAfter: stall})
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
			t.Errorf("StallAfter %v: %d dropped; after %v members 1 and 2 deliver %d and %d messages in 10 s: %s", stall, dropped, wait, n[0], n[1], c.dump())
		}
	}
}

// TestHighLatencyLossyLinksExcludeNobody: members far from each other now and then lose a packet, and the one that
// replaces it. What others send arrives meanwhile, so nobody is stuck or left out.
func TestHighLatencyLossyLinksExcludeNobody(t *testing.T) {
	for _, delay := range []time.Duration{50 * time.Millisecond, 100 * time.Millisecond, 150 * time.Millisecond} {
		c := newCluster(t, 3, sim.Config{Seed: 7, Faults: sim.Faults{Delay: delay, Jitter: delay / 10, Loss: 0.02}}, EndpointConfig{})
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
			t.Errorf("%v apart: after a minute the view is %v, it was %v: %v", delay, now, id, c.err)
		}
	}
}
