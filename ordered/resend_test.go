package ordered

import (
	"encoding/binary"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/sim"
)

// waiting is the number of frames that wait to be given to ports again.
func (c *cluster) waiting() (frames int) {
	for _, m := range c.members {
		if m.driver == nil {
			continue
		}
		for _, p := range m.driver.endpoint.peers {
			frames += len(p.unsent)
		}
	}
	return frames
}

// TestStalledViewChangeUsesBoundedMemory: member 3 dies, and only member 1 has its last frames. Member 2, which
// needs them for the cut, dies before it gets them. Member 1 waits for a majority, and its memory
// stays bounded.
func TestStalledViewChangeUsesBoundedMemory(t *testing.T) {
	c := lan(t)
	c.pass(time.Second)
	const frames = 20
	c.drop = func(from, to fabric.MemberID, f *fabric.Frame) bool {
		if from == 1 && to == 2 && f.Body[0] == flagForwarded {
			c.net.Cut(1, 2)
			c.net.Cut(2, 1)
			return true
		}
		return false
	}
	c.net.Cut(3, 2)
	for k := range uint64(frames) {
		_ = c.members[2].send(fabric.ClassAgreed, k)
	}
	c.pass(2 * time.Millisecond)
	c.net.Kill(3)
	for range 10 {
		c.pass(time.Minute)
	}
	if f := c.waiting(); f > 2*frames {
		t.Errorf("%d copies of %d frames wait for member 2", f, frames)
	}
}

// bridged returns five members of which 4 and 5 are dead, and 1 and 3 reach each other only through
// 2.
func bridged(t *testing.T) *cluster {
	t.Helper()
	medium := sim.Medium{Name: "lan", Rate: 1e9, Unsynchronised: true}
	c := newCluster(t, 5, sim.Config{Seed: 1, Medium: medium, Faults: sim.Faults{Delay: 200 * time.Microsecond}}, EndpointConfig{})
	if !c.recovers(5 * time.Second) {
		t.Fatal("no view")
	}
	c.net.Kill(4)
	c.net.Kill(5)
	c.pass(2 * time.Second)
	c.net.Cut(1, 3)
	c.net.Cut(3, 1)
	return c
}

// TestDroppedRelayedFrameIsRetransmitted: of five members two are dead, and 1 and 3 reach each other only through 2. One
// frame of 1 that 2 forwards is acked by 3's port, and dropped. Nobody can be left out: three are
// needed.
func TestDroppedRelayedFrameIsRetransmitted(t *testing.T) {
	c := bridged(t)
	number, dropped := uint64(0), 0
	c.exchange(3*time.Second, &number, 0, 1, 2)
	if n := c.exchange(2*time.Second, &number, 0, 1, 2); n[0] == 0 || n[2] == 0 {
		t.Fatalf("nothing is delivered: %v, %s", n, "before")
	}
	c.drop = func(from, to fabric.MemberID, f *fabric.Frame) bool {
		if from != 2 || to != 3 || f.Body[0] != flagForwarded || dropped > 0 {
			return false
		}
		dropped++
		return true
	}
	c.exchange(20*time.Second, &number, 0, 1, 2)
	n := c.exchange(10*time.Second, &number, 0, 1, 2)
	if dropped != 1 || n[0] < 750 || n[1] < 750 || n[2] < 750 {
		t.Errorf("%d dropped; after 20 s members 1, 2 and 3 deliver %d messages in 10 s, of 1500", dropped, n[:3])
	}
}

// bulk has a member send something that is not checked.
func (c *cluster) bulk(i, size int) bool {
	m := c.members[i]
	m.ready()
	_, err := m.driver.endpoint.Send(m.now(), fabric.ClassAgreed, make([]byte, size))
	m.act()
	return err == nil
}

// TestRetransmissionsStopAfterLossEnds: links that are half used lose many packets for three seconds, and then none.
// Resent frames must not keep the links full from then on.
func TestRetransmissionsStopAfterLossEnds(t *testing.T) {
	const rate, size, delay = 1e6, 16 << 10, 100 * time.Millisecond
	const every = 2 * size * time.Second / (rate / 2) // to two members, over one wire
	medium := sim.Medium{Name: "slow", Rate: rate, HeaderBytes: 60}
	for seed := range uint64(3) {
		good := sim.Faults{Delay: delay, Jitter: delay / 10}
		c := newCluster(t, 3, sim.Config{Seed: seed + 1, Medium: medium, Faults: good}, EndpointConfig{})
		if !c.until(5*time.Second, c.allInView) {
			t.Fatal("no view")
		}
		c.unchecked = true
		sent := 0
		run := func(d time.Duration) {
			for end := c.net.Now() + d; c.net.Now() < end; c.net.Advance(every) {
				if c.bulk(0, size) {
					sent++
				}
				c.bulk(1, 10)
				c.bulk(2, 10)
			}
		}
		took := func() (all int) {
			for _, p := range c.net.Port(1).Stats(nil) {
				all += int(p.Lane[fabric.LaneAppend].Sent)
			}
			return all
		}
		lossy := func(loss float64) {
			bad := good
			bad.Loss = loss
			for from := fabric.MemberID(1); from <= 3; from++ {
				for to := fabric.MemberID(1); to <= 3; to++ {
					if from != to {
						if err := c.net.SetLink(from, to, bad); err != nil {
							t.Fatal(err)
						}
					}
				}
			}
		}
		run(5 * time.Second)
		lossy(0.2)
		run(3 * time.Second)
		lossy(0)
		run(10 * time.Second) // to catch up
		for range 4 {
			was, had := sent, took()
			run(5 * time.Second)
			if took()-had > 3*(sent-was) {
				t.Errorf("seed %d: %d frames for %d messages to two members, long after the last loss", seed, took()-had, sent-was)
				break
			}
		}
	}
}

// TestMemberThatNeverCompletesCutIsExcluded: one of five dies. Another one votes, but never takes the frames that it
// lacks for the cut, as with a clock that is behind. The other three are a majority, and go on
// without both.
func TestMemberThatNeverCompletesCutIsExcluded(t *testing.T) {
	for _, stall := range []time.Duration{time.Second, 15 * time.Second} {
		medium := sim.Medium{Name: "lan", Rate: 1e9, Unsynchronised: true}
		c := newCluster(t, 5, sim.Config{Seed: 1, Medium: medium, Faults: sim.Faults{Delay: 200 * time.Microsecond}}, EndpointConfig{StallAfter: stall})
		c.pass(time.Second)
		c.drop = func(_, to fabric.MemberID, f *fabric.Frame) bool { return to == 2 && f.Body[0] == flagForwarded }
		c.net.Cut(5, 2)
		_ = c.members[4].send(fabric.ClassAgreed, 1)
		c.pass(2 * time.Millisecond)
		c.net.Kill(5)
		c.pass(20 * stall)
		number := uint64(1)
		if n := c.exchange(stall, &number, 0, 2, 3); n[0] == 0 || n[2] == 0 || n[3] == 0 {
			t.Errorf("StallAfter %v: after twenty of it the members deliver %d messages: %s", stall, n, c.dump())
		}
	}
}

// TestViewChangeCompletesAfterOnlyRelayRestarts: of five members two are dead, and 1 and 3 reach each other only through 2,
// which restarts. Its next process is no member of the view, and 3 lacks a frame of 1 for the cut.
// The others cannot leave anybody out: that takes three.
func TestViewChangeCompletesAfterOnlyRelayRestarts(t *testing.T) {
	for _, down := range []time.Duration{time.Millisecond, 20 * time.Millisecond, 100 * time.Millisecond, time.Second} {
		c := bridged(t)
		c.pass(time.Second)
		number := uint64(0)
		if n := c.exchange(time.Second, &number, 0, 1, 2); n[0] == 0 || n[2] == 0 {
			t.Fatalf("before: %v", n)
		}
		c.net.Kill(2)
		_ = c.members[0].send(fabric.ClassAgreed, 1<<40)
		c.pass(down)
		c.join(1)
		c.pass(2 * time.Minute)
		if n := c.exchange(10*time.Second, &number, 0, 1, 2); n[0] == 0 || n[1] == 0 || n[2] == 0 {
			t.Errorf("down for %v: two minutes after 2 came back the members deliver %v messages in 10 s: %s", down, n, c.dump())
		}
	}
}

// TestNestedForwardRequestIsRejected: a request to forward contains a frame, not another request. Otherwise one
// frame could cause many.
func TestNestedForwardRequestIsRejected(t *testing.T) {
	wrap := func(body []byte) []byte {
		return append(binary.LittleEndian.AppendUint64([]byte{flagForwardTo}, 3), body...)
	}
	once := wrap([]byte{flagForwarded, 1, 2})
	for name, c := range map[string]struct {
		body []byte
		has  fabric.Sections
		to   fabric.MemberID
	}{
		"forwarded": {once, fabric.HasTimestamp, 3}, "no stamp": {once, 0, 0}, "wrapped twice": {wrap(once), fabric.HasTimestamp, 0},
		"a view": {wrap([]byte{flagView}), fabric.HasTimestamp, 0}, "empty": {wrap(nil), fabric.HasTimestamp, 0}, "short": {once[:5], fabric.HasTimestamp, 0},
	} {
		f := fabric.Frame{Header: fabric.Header{Class: fabric.ClassAgreed, Has: c.has}, Body: c.body}
		if to, _ := parseForwardTo(&f); to != c.to {
			t.Errorf("%s: passed on to %v, want %v", name, to, c.to)
		}
	}
}
