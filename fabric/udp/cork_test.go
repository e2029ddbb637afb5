package udp

import (
	"errors"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/fabric"
)

// framesPerDatagram sends a burst and then four small frames every 50µs over a path with an RTT of
// 1ms, and returns the average number of frames per datagram.
func framesPerDatagram(t *testing.T, tamper func(*cork)) float64 {
	s, a, _ := upPair(t, simFaults{delay: 500 * time.Microsecond}, nil)
	const every, rounds = int64(50 * time.Microsecond), 4000
	for range 3 {
		for range 10 {
			a.send(fabric.LaneAppend, 100, 0)
		}
		a.step()
	}
	before := a.l.stats.DatagramsSent
	for range rounds {
		for range 4 {
			a.send(fabric.LaneAppend, 100, 0)
		}
		a.step()
		tamper(&a.l.cork)
		s.run(s.now + every)
	}
	return 4 * rounds / float64(a.l.stats.DatagramsSent-before)
}

// The link must keep coalescing frames even if the RTT is longer than corkBatchGap, the pause
// between batches that normally ends coalescing.
func TestSmallFramesAreCoalescedOnHighLatencyPath(t *testing.T) {
	if n := framesPerDatagram(t, func(*cork) {}); n < 16 {
		t.Errorf("%.1f frames per datagram, want at least 16", n)
	}
	// Negative control: clear the record that the link itself delayed the last batch. The link then
	// mistakes that delay for a pause of the sender and stops coalescing.
	if n := framesPerDatagram(t, func(c *cork) { c.waited = false }); n > 8 {
		t.Errorf("negative control: %.1f frames per datagram, want at most 8", n)
	}
}

// An update of a member's row must be sent immediately even while the link holds frames back to
// coalesce them.
func TestFrameCoalescingDoesNotDelayStateUpdates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ra, rb := newRecorder(), newRecorder()
		network := newMemoryNet()
		a := mustPort(t, Config{Self: 1, Listen: "127.0.0.1:0"}, ra, network)
		b := mustPort(t, Config{Self: 2, Listen: "127.0.0.1:0"}, rb, network)
		defer a.Close()
		defer b.Close()
		at, there := testKeys(1, 2, 1, 1, 0)
		at.Addr, there.Addr = b.LocalAddr(), a.LocalAddr()
		if err := errors.Join(a.Connect(2, at), b.Connect(1, there)); err != nil {
			t.Fatal(err)
		}
		ra.await(t, "up", ra.isUp)
		rb.await(t, "up", rb.isUp)
		pe := a.peers.Load().byID[2]
		// Make the link hold frames back forever, by waiting for the acknowledgement of a packet that
		// is never sent.
		pe.mu.Lock()
		pe.link.cork.number, pe.link.cork.until = math.MaxUint64, farFuture
		pe.mu.Unlock()
		if err := a.Send([]fabric.Outgoing{frameTo(2, fabric.LaneAppend, "waits", 1)}); err != nil {
			t.Fatal(err)
		}
		if err := a.Publish(fabric.Row{Owner: 1, Incarnation: 1, Version: 1}, []fabric.MemberID{2}); err != nil {
			t.Fatal(err)
		}
		pe.mu.Lock()
		forgotten := pe.link.rowPending() && !pe.queued && !pe.flushing
		pe.mu.Unlock()
		if forgotten {
			t.Error("the row was not scheduled for immediate transmission")
		}
		rb.await(t, "the row", func() bool { return len(rb.rows) == 1 })
	})
}
