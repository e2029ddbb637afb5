package udp

import (
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/fabric"
)

// Handler calls for one peer must never be concurrent. In this test, a goroutine started by
// notifyAsync has finished delivering and is transmitting when a frame arrives, so the reader
// starts to deliver. The first goroutine must not clear peer.delivering afterwards.
func TestHandlerCallsForOnePeerAreSerialized(t *testing.T) {
	synctest.Test(t, raceReaderAndNotifier)
}

// raceReaderAndNotifier makes a frame arrive while a goroutine started by notifyAsync is
// transmitting, and checks that the handler is not called concurrently.
func raceReaderAndNotifier(t *testing.T) {
	h := &blockingHandler{
		recorder: newRecorder(),
		wasDown:  make(chan struct{}),
		deliver:  make(chan struct{}),
		entered:  make(chan struct{}, 9),
	}
	ha := newRecorder()
	network := newMemoryNet()
	a := mustPort(t, Config{Self: idA, Listen: "127.0.0.1:0"}, ha, network)
	defer a.Close()
	cfg := Config{Self: idB, Listen: "127.0.0.1:0"}.withDefaults()
	c, err := network.open(&cfg)
	if err != nil {
		t.Fatal(err)
	}
	h.port = newPort(&cfg, h, hookedSocket{c, h})
	p := &pair{a: a, b: h.port, ha: ha, hb: h.recorder}
	defer p.b.Close()
	defer close(h.deliver)
	p.connect(t, 1, 1, 0)
	p.bothUp(t)
	h.await(t, "b is up", h.isUp)

	synctest.Wait()
	h.armed.Store(true)
	p.b.SetGate(idA, false) // This starts a goroutine that reports the link as down and blocks in Handler.Link.
	p.b.SetGate(idA, true)
	p.connect(t, 1, 1, 1)
	p.bothUp(t)
	// Wait until the link is idle, so that the next packet is sent by the goroutine that is blocked
	// in Handler.Link.
	h.await(t, "both links are idle", func() bool { return a.isQuiet(idB) && p.b.isQuiet(idA) })
	synctest.Wait()
	h.sending = func() {
		if err := a.Send([]fabric.Outgoing{frameTo(idB, fabric.LaneAppend, "x", 0)}); err != nil {
			t.Error(err)
		}
		select {
		case <-h.entered:
		case <-time.After(time.Second):
			t.Error("test is ineffective: the reader sent the packet, so the race did not occur")
		}
	}
	close(h.wasDown)
	h.await(t, "the first frame", func() bool { return h.inside > 0 })
	synctest.Wait() // The second goroutine exits or enters Deliver.
	// A second reader has replaced the reader that is blocked in Deliver. Send two more frames. By
	// the time the second is acknowledged, a wrongly concurrent Deliver call for the first would
	// have begun.
	p.sendAcked(t, 1)
	p.sendAcked(t, 2)
	h.note(func() {
		if h.inside != 1 {
			t.Errorf("%d concurrent Deliver calls for one peer, want 1", h.inside)
		}
	})
}

// isQuiet reports whether the port has nothing to send to a peer for 100 ms.
func (p *Port) isQuiet(id fabric.MemberID) bool {
	pe := p.peers.Load().byID[id]
	pe.mu.Lock()
	defer pe.mu.Unlock()
	return !pe.flushing && !pe.queued && pe.link.deadline()-p.now() > int64(100*time.Millisecond)
}

type blockingHandler struct {
	*recorder
	port             *Port
	armed, hook      atomic.Bool
	sending          func()
	wasDown, deliver chan struct{}
	entered          chan struct{}
	inside           int
}

func (o *blockingHandler) Link(id fabric.MemberID, s fabric.LinkState) {
	o.recorder.Link(id, s)
	switch {
	case !o.armed.Load():
	case !s.Up:
		<-o.wasDown
	default:
		// The link-up event is the last event. Schedule a ping, which the calling goroutine transmits
		// after Link returns.
		pe := o.port.peers.Load().byID[id]
		pe.mu.Lock()
		pe.link.sendPing = true
		pe.mu.Unlock()
		o.hook.Store(true)
	}
}

func (o *blockingHandler) Deliver(fabric.MemberID, []fabric.Frame) {
	o.note(func() { o.inside++ })
	o.entered <- struct{}{}
	<-o.deliver
	o.note(func() { o.inside-- })
}

// hookedSocket calls the function h.sending during the first send after h.hook is set.
type hookedSocket struct {
	socket
	h *blockingHandler
}

func (c hookedSocket) newSender() sender { return hookedSender{c.socket.newSender(), c.h} }

type hookedSender struct {
	sender
	h *blockingHandler
}

func (s hookedSender) send(b []byte, seg int, to netip.AddrPort, wait bool) (int, error) {
	if s.h.hook.CompareAndSwap(true, false) {
		s.h.sending()
	}
	return s.sender.send(b, seg, to, wait)
}
