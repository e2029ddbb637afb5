package udp

import (
	"bytes"
	"net/netip"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

// TestHandlerCallsForOnePeerAreSerialized: "The calls Deliver, Gap, Row and Link about one peer are never
// concurrent with each other" (fabric.Handler). A goroutine that was started to tell of a
// link (peer.news) is through, and sends what is due. Meanwhile a frame comes, and the
// reader has the right to call the handler: the other one must not take it away.
func TestHandlerCallsForOnePeerAreSerialized(t *testing.T) {
	for range 10 {
		if raceReaderAndNotifier(t) {
			return
		}
	}
	t.Error("it was the reader that sent, each time: nothing is proven")
}

// raceReaderAndNotifier reports whether the two met.
func raceReaderAndNotifier(t *testing.T) bool {
	h := &blockingHandler{recorder: newRecorder(), wasDown: make(chan struct{}), deliver: make(chan struct{}), entered: make(chan struct{}, 9)}
	ha := newRecorder()
	a := mustPort(t, Config{Self: idA, Listen: "127.0.0.1:0"}, ha, nil)
	defer a.Close()
	cfg := Config{Self: idB, Listen: "127.0.0.1:0"}.withDefaults()
	c, err := openSocket(&cfg)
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

	h.armed.Store(true)
	p.b.SetGate(idA, false) // a goroutine tells that the link is down, and waits in the handler
	p.b.SetGate(idA, true)
	p.connect(t, 1, 1, 1)
	p.bothUp(t)
	// So that it is that goroutine which sends next.
	h.await(t, "nothing is due", func() bool { return a.isQuiet(idB) && p.b.isQuiet(idA) })
	var missed atomic.Bool
	h.sending = func() {
		if err := a.Send([]fabric.Outgoing{frameTo(idB, fabric.LaneAppend, "x", 0)}); err != nil {
			t.Error(err)
		}
		select {
		case <-h.entered:
		case <-time.After(time.Second):
			missed.Store(true) // it was the reader that sent
		}
	}
	close(h.wasDown)
	h.await(t, "the first frame", func() bool { return h.inside > 0 })
	if missed.Load() {
		return false
	}
	h.await(t, "the other goroutine has ended, or is in Deliver as well", func() bool { return h.inside > 1 || !delivererRuns() })
	// The reader is stuck, and another one reads. It takes the second of these frames
	// after it has handed over the first, if it does that.
	p.sendAcked(t, 1)
	p.sendAcked(t, 2)
	h.note(func() {
		if h.inside != 1 {
			t.Errorf("%d calls of Deliver about one peer run at once", h.inside)
		}
	})
	return true
}

// isQuiet reports whether the port has nothing to send to a peer for 100 ms.
func (p *Port) isQuiet(id fabric.MemberID) bool {
	pe := p.peers.Load().byID[id]
	pe.mu.Lock()
	defer pe.mu.Unlock()
	return !pe.flushing && !pe.queued && pe.link.deadline()-p.now() > int64(100*time.Millisecond)
}

// delivererRuns reports whether a goroutine that peer.news has started still runs.
func delivererRuns() bool {
	b := make([]byte, 1<<20)
	return bytes.Contains(b[:runtime.Stack(b, true)], []byte("(*deliverer).run("))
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
	default: // the last that there is to tell; then a ping is due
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

// hookedSocket calls sending once while a datagram leaves.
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
