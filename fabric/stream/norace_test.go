//go:build !race

package stream

import (
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

// This test does not run under the race detector, which makes sync.Pool drop items and so causes
// allocations.
func TestSendDoesNotAllocate(t *testing.T) {
	p := newTestPort(t, Config{TicketTimeout: time.Hour, IdleTimeout: time.Hour}, &recorder{})
	if _, err := p.AttachSend(remote, Session{PeerIncarnation: 1}, &sink{closed: make(chan struct{})}, nil); err != nil {
		t.Fatal(err)
	}
	batch := benchBatch([]fabric.MemberID{remote}, 4)
	c := p.peer(remote).send.Load()
	n := testing.AllocsPerRun(200, func() {
		mustSend(t, p, batch...)
		c.mu.Lock()
		c.lanes[fabric.LaneAppend].release(c.lanes[fabric.LaneAppend].taken, 1000, func(*entry) {}) // Simulate an ack.
		c.mu.Unlock()
	})
	if n > 0.5 { // The garbage collector occasionally empties the pool.
		t.Errorf("Send of %d frames allocates %v times", len(batch), n)
	}
}
