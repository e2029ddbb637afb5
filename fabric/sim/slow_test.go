package sim

import (
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

// Frames that a slow receiver takes in one by one wait as long as it does, but for no
// longer than MaxTimeoutFactor timeouts (F2).
func TestSlowReceiverExtendsTicketTimeout(t *testing.T) {
	const timeout, handling, frames = 50 * time.Millisecond, 600 * time.Microsecond, 4000
	const bound = fabric.MaxTimeoutFactor * timeout
	n, rs := pair(t, Config{
		Seed: 1, LinkTimeout: time.Hour, TicketTimeout: timeout, MaxFrame: 1, QueueBytes: frames * frameOverhead, Faults: Faults{Handling: handling},
	})
	sendN(t, n, frames, fabric.LaneAppend, 0) // for the receiver's memory
	n.Advance(timeout / 2)
	sendN(t, n, frames, fabric.LaneAppend, 0)
	start, before := n.Now(), len(rs[1].settled)
	n.Advance(bound - timeout)
	for _, r := range rs[1].settled {
		if !r.Acked() {
			t.Fatalf("after %v: %v, although frames are taken in", n.Now()-start, r.Err)
		}
	}
	if len(rs[1].settled) == before {
		t.Error("nothing was acked: this test shows nothing")
	}
	n.Advance(2 * timeout)
	if last := rs[1].settled[len(rs[1].settled)-1]; stats(n, 1).Lane[fabric.LaneAppend].Queued != 0 || last.Acked() {
		t.Errorf("after %v: %+v", n.Now()-start, stats(n, 1).Lane[fabric.LaneAppend])
	}
}
