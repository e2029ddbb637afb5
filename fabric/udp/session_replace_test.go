package udp

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/raftdv/dv/fabric"
)

// sequenceRecorder logs the order of frames and gaps.
type sequenceRecorder struct {
	*recorder
	log []string
}

func (n *sequenceRecorder) Deliver(from fabric.MemberID, frames []fabric.Frame) {
	n.note(func() {
		for i := range frames {
			n.log = append(n.log, fmt.Sprintf("frame %d", frames[i].Link))
		}
	})
	n.recorder.Deliver(from, frames)
}

func (n *sequenceRecorder) Gap(from fabric.MemberID, g fabric.Gap) {
	n.note(func() { n.log = append(n.log, fmt.Sprintf("gap %d+%d", g.First, g.Count)) })
	n.recorder.Gap(from, g)
}

// sendAcked sends one frame from port a and waits until the frame is acknowledged.
func (p *pair) sendAcked(t *testing.T, ticket uint64) {
	t.Helper()
	if err := p.a.Send([]fabric.Outgoing{frameTo(idB, fabric.LaneAppend, fmt.Sprint(ticket), ticket)}); err != nil {
		t.Fatal(err)
	}
	p.ha.await(t, "the ticket is resolved", func() bool {
		for _, s := range p.ha.settled {
			if s.Ticket == ticket {
				if !s.Acked() {
					t.Errorf("ticket %d failed with %v, want it acked", ticket, s.Err)
				}
				return true
			}
		}
		return false
	})
}

func (p *pair) bothUp(t *testing.T) {
	t.Helper()
	p.ha.await(t, "both are up", func() bool {
		a, b := p.a.Stats(nil), p.b.Stats(nil)
		return len(a) == 1 && a[0].Up && len(b) == 1 && b[0].Up
	})
}

// tryToSend sends a frame in a new session and waits for its acknowledgement. It sends nothing if
// the link stays down because port b grants no flow control credit.
func (p *pair) tryToSend(t *testing.T, last *uint64) {
	t.Helper()
	up, pe := false, p.a.peers.Load().byID[idB]
	p.ha.await(t, "b answers", func() bool {
		pe.mu.Lock()
		defer pe.mu.Unlock()
		up = pe.link.phase == phaseUp
		return up || pe.link.probe.acked
	})
	if up {
		*last++
		p.sendAcked(t, *last)
	}
}

// checkLog verifies that the logged frames and gaps cover the sequence numbers from 1 to last, in
// order and without overlap.
func (n *sequenceRecorder) checkLog(t *testing.T, last uint64) {
	next := uint64(1)
	for _, s := range n.log {
		first, count := uint64(0), uint64(1)
		if _, err := fmt.Sscanf(s, "frame %d", &first); err != nil {
			fmt.Sscanf(s, "gap %d+%d", &first, &count)
		}
		if first != next {
			t.Errorf("got %s, want sequence number %d: %q", s, next, n.log)
			return
		}
		next += count
	}
	if next != last+1 {
		t.Errorf("next sequence number = %d, want %d: %q", next, last+1, n.log)
	}
}

// blockedPair returns a pair in which b's handler is blocked while delivering frame 1.
func blockedPair(t *testing.T) (p *pair, n *sequenceRecorder, release func()) {
	wait := make(chan struct{})
	p = newPairOf(t, newMemoryNet(), nil, func(r *recorder, peer fabric.MemberID) fabric.Handler {
		if peer != idA {
			return r
		}
		r.block[idA] = wait
		n = &sequenceRecorder{recorder: r}
		return n
	})
	p.sendAcked(t, 1)
	return p, n, func() {
		p.hb.note(func() { delete(p.hb.block, idA) })
		close(wait)
	}
}

// Sequence numbers must stay contiguous when sessions are replaced while the handler is blocked.
func TestFrameOrderIsKeptWhenSessionIsReplacedDuringHandlerCall(t *testing.T) {
	t.Run("the peer restarts", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			p, n, release := blockedPair(t)
			p.connect(t, 1, 1, 1)
			p.bothUp(t)
			p.sendAcked(t, 2)
			// Simulate a restart of member a by giving member b a session with incarnation 2.
			_, atB := testKeys(idA, idB, 2, 1, 0)
			atB.Addr = p.a.LocalAddr()
			if err := p.b.Connect(idA, atB); err != nil {
				t.Fatal(err)
			}
			release()
			p.hb.await(t, "frame 2", func() bool { return len(p.hb.bodies[fabric.LaneAppend]) == 2 })
			p.hb.note(func() {
				if got := fmt.Sprint(n.log); got != "[frame 1 frame 2]" {
					t.Errorf("%s, want [frame 1 frame 2]", got)
				}
			})
		})
	})
	t.Run("many sessions", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			p, n, release := blockedPair(t)
			last := uint64(1)
			for i := range uint64(maxRetiredLinks + 3) {
				p.connect(t, 1, 1, 1+i)
				p.tryToSend(t, &last)
			}
			release()
			p.bothUp(t)
			last++
			p.sendAcked(t, last)
			p.hb.await(t, "the last frame", func() bool {
				b := p.hb.bodies[fabric.LaneAppend]
				return b[len(b)-1] == fmt.Sprint(last)
			})
			p.ha.note(func() {
				for _, s := range p.ha.settled {
					if s.Acked() && !slices.Contains(p.hb.bodies[fabric.LaneAppend], fmt.Sprint(s.Ticket)) {
						t.Errorf("ticket %d was acked, and its frame is missing", s.Ticket)
					}
				}
			})
			p.hb.note(func() { n.checkLog(t, last) })
		})
	})
	t.Run("the newest row", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			p, _, release := blockedPair(t)
			p.connect(t, 1, 1, 1)
			p.bothUp(t)
			if err := p.a.Publish(fabric.Row{Owner: idA, Incarnation: 1, Version: 7}, []fabric.MemberID{idB}); err != nil {
				t.Fatal(err)
			}
			p.hb.await(t, "the row is there", func() bool { return p.b.Stats(nil)[0].RowsReceived == 1 })
			last := uint64(1)
			for i := range uint64(maxRetiredLinks + 3) {
				p.connect(t, 1, 1, 2+i)
				p.tryToSend(t, &last)
			}
			release()
			p.hb.await(t, "the row is delivered", func() bool { return len(p.hb.rows) == 1 })
		})
	})
}
