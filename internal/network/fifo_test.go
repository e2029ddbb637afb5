package network

import (
	"bytes"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/fabric"
)

// sendAcrossCuts sends numbered frames from 1 to 2 while their link is cut for various times. It
// returns the numbers in the order of their delivery, and checks that no loss was silent.
func sendAcrossCuts(t *testing.T, c *testCluster, class fabric.Class) (delivered []uint64) {
	var accepted uint64
	sendFor := func(d time.Duration) {
		for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
			n := accepted + 1
			frame := fabric.Outgoing{To: to(2), Class: class, Prefix: [][]byte{{byte(n)}}, Stream: n, Ticket: n}
			if c.members[1].Send([]fabric.Outgoing{frame}) == nil {
				accepted++
			}
		}
	}

	for _, cut := range []time.Duration{100 * time.Millisecond, time.Second, 3 * time.Second, 8 * time.Second} {
		before := len(c.members[2].seen().frames)
		c.cut()
		sendFor(cut)
		if cut > 2*defaultAckTimeout && len(c.members[2].seen().frames) == before {
			t.Errorf("nothing arrived during a cut of %v", cut)
		}

		c.sockets.Heal()
		sendFor(4 * time.Second)
	}

	time.Sleep(time.Second) // The last ack is delayed.
	for _, f := range c.members[2].seen().frames {
		delivered = append(delivered, f.Stream)
		if !bytes.Equal(f.Prefix, []byte{byte(f.Stream)}) {
			t.Fatalf("frame %d has the prefix %v", f.Stream, f.Prefix)
		}
	}

	resolved := c.members[1].seen().resolved
	if uint64(len(resolved)) != accepted {
		t.Errorf("%d of %d tickets were resolved", len(resolved), accepted)
	}
	for _, r := range resolved {
		if r.Acked() && !slices.Contains(delivered, r.Ticket) {
			t.Errorf("frame %d was acknowledged but not delivered", r.Ticket)
		}
	}
	return delivered
}

func TestFIFOFramesStayInOrderWhenRouteChanges(t *testing.T) {
	runCluster(t, func(t *testing.T, c *testCluster) {
		if delivered := sendAcrossCuts(t, c, fabric.ClassFIFO); !slices.IsSorted(delivered) {
			t.Errorf("the frames arrived in the order %v", delivered)
		}
	})
}

// This is the negative control for the previous test.
func TestUnorderedFramesOvertakeWhenRouteChanges(t *testing.T) {
	runCluster(t, func(t *testing.T, c *testCluster) {
		if slices.IsSorted(sendAcrossCuts(t, c, fabric.ClassUnordered)) {
			t.Error("the cuts reordered nothing")
		}
	})
}

func TestFIFOFrameWaitsForAcknowledgedFramesOfFormerFabric(t *testing.T) {
	runCluster(t, func(t *testing.T, c *testCluster) {
		m := c.members[2]
		arrive := func(incarnation, number, after uint64) {
			trailer := fifoTrailer{incarnation: incarnation, number: number, after: after}
			go m.peer(1).deliverFIFO(fabric.Frame{Prefix: trailer.append([]byte{byte(number)})})
			synctest.Wait()
		}
		expect := func(why string, want ...byte) {
			t.Helper()
			var got []byte
			for _, f := range m.seen().frames {
				got = append(got, f.Prefix...)
			}
			if !bytes.Equal(got, want) {
				t.Fatalf("%s: delivered %v, want %v", why, got, want)
			}
		}

		arrive(1, 4, 2)
		arrive(1, 1, 0)
		expect("frame 2 is still queued", 1)
		arrive(1, 2, 0)
		expect("frame 2 has arrived", 1, 2, 4)
		arrive(1, 3, 0)
		expect("frame 3 was overtaken", 1, 2, 4)

		arrive(1, 6, 5)
		time.Sleep(2 * defaultAckTimeout)
		expect("frame 5 was discarded", 1, 2, 4, 6)
		arrive(2, 1, 0)
		expect("the sender has restarted", 1, 2, 4, 6, 1)
	})
}

func TestBusyFIFOLaneLeavesRelayWithoutLoss(t *testing.T) {
	runCluster(t, func(t *testing.T, c *testCluster) {
		m := c.members[1]
		c.cut()
		time.Sleep(2 * time.Second)
		m.awaitRoute(t, 2, FabricRelay)

		// Frames are sent faster than they are acknowledged, so some are always in flight.
		c.sockets.SetDelay(2 * time.Millisecond)
		var accepted uint64
		for i := range 6000 {
			if i == 100 {
				c.sockets.Heal()
			}
			frame := fabric.Outgoing{To: to(2), Class: fabric.ClassFIFO, Ticket: accepted + 1}
			if m.Send([]fabric.Outgoing{frame}) == nil {
				accepted++
			}
			time.Sleep(time.Millisecond)
		}
		time.Sleep(2 * defaultAckTimeout)

		for _, r := range m.seen().resolved {
			if !r.Acked() {
				t.Errorf("frame %d was lost", r.Ticket)
			}
		}
		if accepted < 5900 {
			t.Errorf("only %d of 6000 frames were accepted", accepted)
		}
	})
}

func TestFIFOFrameIsNotDelayedAfterReceiverHasRemovedAndAddedSender(t *testing.T) {
	runCluster(t, func(t *testing.T, c *testCluster) {
		receiver := c.members[2]
		frame := []fabric.Outgoing{{To: to(2), Class: fabric.ClassFIFO}}

		// The first frame takes the relay, so the second one names it when it takes the stream.
		c.cut()
		time.Sleep(2 * time.Second)
		mustSucceed(t, c.members[1].Send(frame))
		c.sockets.Heal()
		time.Sleep(5 * time.Second)

		receiver.RemovePeer(1)
		mustSucceed(t, receiver.AddPeer(1, c.urls[1]))
		time.Sleep(5 * time.Second)

		mustSucceed(t, c.members[1].Send(frame))
		synctest.Wait()
		if n := len(receiver.seen().frames); n != 2 {
			t.Errorf("%d frames were delivered, want 2", n)
		}
	})
}

func TestOtherTrafficDoesNotProlongWaitForDiscardedFIFOFrame(t *testing.T) {
	runCluster(t, func(t *testing.T, c *testCluster) {
		receiver := c.members[2]
		other := fabric.Outgoing{To: to(2), Class: fabric.ClassFIFO, Lane: fabric.LaneBulk}
		trailer := fifoTrailer{incarnation: c.members[1].self.Incarnation, number: 2, after: 1}
		go receiver.peer(1).deliverFIFO(fabric.Frame{Prefix: trailer.append(nil), Body: []byte("waits")})

		for end := time.Now().Add(2 * defaultAckTimeout); time.Now().Before(end); time.Sleep(7 * time.Millisecond) {
			mustSucceed(t, c.members[1].Send([]fabric.Outgoing{other}))
		}

		waited := func(f fabric.Frame) bool { return len(f.Body) > 0 }
		if !slices.ContainsFunc(receiver.seen().frames, waited) {
			t.Error("the frame is still waiting")
		}
	})
}
