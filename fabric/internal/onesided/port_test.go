package onesided

import (
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/fabric"
)

func TestValidateReportsEveryInvalidField(t *testing.T) {
	c := Config{
		Options:        Options{MaxFrame: -1, Slots: [fabric.Lanes]int{-1, maxSlots + 1, 0}, TicketTimeout: -1, RowInterval: -1},
		SlotSize:       100,
		StuckAfter:     -1,
		RedialInterval: -1,
	}
	err := c.Validate()
	if err == nil {
		t.Fatal("Validate() = nil, want an error")
	}
	for _, want := range []string{
		"Self", "MaxFrame", "SlotSize", "control lane", "append lane", "TicketTimeout", "RowInterval", "StuckAfter",
		"RedialInterval",
	} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("error does not mention %q: %v", want, err)
		}
	}
	if strings.Contains(err.Error(), "bulk") {
		t.Errorf("error mentions the valid bulk lane: %v", err)
	}
	huge := Config{Options: Options{Self: 1, MaxFrame: fabric.MaxBody}, SlotSize: minSlot}
	if err := huge.Validate(); err == nil || !strings.Contains(err.Error(), "are incompatible") {
		t.Errorf("Validate() with frames larger than any ring = %v, want an error", err)
	}
	good := Config{Options: Options{Self: 1}}
	if err := good.Validate(); err != nil {
		t.Error(err)
	}
	full := good.WithDefaults()
	if full.MaxFrame < 1<<20 || full.Slots[0] < slotsForFrame(full.MaxFrame, full.SlotSize) {
		t.Errorf("WithDefaults() = %+v, want rings that fit a frame of at least 1 MiB", full)
	}
}

func TestConnectRejectsInvalidSessions(t *testing.T) {
	p := openPort(t, newHost(), Config{Options: Options{Self: self}}, newRecorder())
	for name, err := range map[string]error{
		"itself":    p.Connect(self, Session{}),
		"zero ID":   p.Connect(0, Session{}),
		"no key":    p.Connect(dialer, Session{PeerIncarnation: 1}),
		"short key": p.Connect(dialer, Session{Key: []byte("short")}),
	} {
		if err == nil {
			t.Errorf("%s: Connect() = nil, want an error", name)
		}
	}
	if err := p.Connect(dialer, Session{PeerIncarnation: 5, Key: testKey}); err != nil {
		t.Fatal(err)
	}
	if err := p.Connect(dialer, Session{PeerIncarnation: 4, Key: testKey}); !errors.Is(err, ErrStaleSession) {
		t.Errorf("Connect() with an older incarnation = %v, want ErrStaleSession", err)
	}
	err := p.Send([]fabric.Outgoing{{To: []fabric.MemberID{dialer}, Ticket: 1}})
	if !errors.Is(err, fabric.ErrLinkDown) || !errors.Is(err, ErrNotEstablished) {
		t.Errorf("Send() before the handshake = %v, want ErrLinkDown and ErrNotEstablished", err)
	}
	p.Close()
	if err := p.Connect(dialer, Session{PeerIncarnation: 6, Key: testKey}); !errors.Is(err, fabric.ErrClosed) {
		t.Errorf("Connect() after Close = %v, want ErrClosed", err)
	}
}

// Sequence numbers continue in the next session between the same incarnations, and frames lost in
// between are reported as a gap.
func TestReconnectReportsLostFramesAsGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, atA, atB := testPair(t, nil)
		block, entered := make(chan struct{}), make(chan struct{}, 8)
		atB.hook(func(fabric.MemberID) { entered <- struct{}{}; <-block })
		sendOne(t, a, self, fabric.LaneAppend, 1, nil)
		<-entered
		for n := range 9 {
			sendOne(t, a, self, fabric.LaneAppend, uint64(n+2), nil)
		}
		b.Disconnect(dialer)
		atA.await(t, "tickets are lost, and the link is down", func() bool { return len(atA.resolved) == 10 && !atA.link().Up })
		close(block)
		atB.await(t, "link down", func() bool { return !atB.link().Up })
		if err := b.connectLocal(dialer, Session{PeerIncarnation: 1, Key: testKey}); err != nil {
			t.Fatal(err)
		}
		atA.await(t, "link up again", func() bool { return atA.link().Up })
		sendOne(t, a, self, fabric.LaneAppend, 11, nil)
		atB.await(t, "frame 11", func() bool { return len(atB.frames) > 0 && atB.frames[len(atB.frames)-1].Link == 11 })
		atB.mu.Lock()
		defer atB.mu.Unlock()
		if len(atB.frames) != 2 || len(atB.gaps) != 1 || atB.gaps[0] != (fabric.Gap{Lane: fabric.LaneAppend, First: 2, Count: 9}) {
			t.Errorf("handler events = %q, want two frames and a gap of 9 starting at 2", atB.log)
		}
		atA.mu.Lock()
		defer atA.mu.Unlock()
		for _, r := range atA.resolved[1:10] {
			if !errors.Is(r.Err, fabric.ErrLost) || !errors.Is(r.Err, fabric.ErrLinkDown) || !errors.Is(r.Err, ErrPeerClosed) {
				t.Errorf("ticket %d resolved with %v, want a loss with ErrPeerClosed", r.Ticket, r.Err)
			}
		}
	})
}

func TestBlockingPeerWithSetGateTakesLinkDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, atA, atB := testPair(t, nil)
		b.SetGate(dialer, false)
		b.SetGate(dialer, false)
		atB.await(t, "local link down", func() bool { return errors.Is(atB.link().Err, errGateClosed) })
		atA.await(t, "remote link down", func() bool { return errors.Is(atA.link().Err, ErrPeerClosed) })
		err := b.Send([]fabric.Outgoing{{To: []fabric.MemberID{dialer}, Ticket: 1}})
		if !errors.Is(err, fabric.ErrLinkDown) || !errors.Is(err, errGateClosed) {
			t.Errorf("Send() to a peer blocked with SetGate = %v, want ErrLinkDown and errGateClosed", err)
		}
		b.SetGate(dialer, true)
		atB.await(t, "up again", func() bool { return atB.link().Up })
		atA.await(t, "remote link up again", func() bool { return atA.link().Up })
		a.SetGate(self, false) // repeat on the dialing side
		atA.await(t, "local link down", func() bool { return errors.Is(atA.link().Err, errGateClosed) })
		a.SetGate(self, true)
		atA.await(t, "up again", func() bool { return atA.link().Up })
		a.SetGate(77, false) // SetGate may be called before Connect
		a.SetGate(78, true)
		if err := a.Connect(77, Session{Key: testKey}); err != nil {
			t.Fatal(err)
		}
		if err := a.Send([]fabric.Outgoing{{To: []fabric.MemberID{77}, Ticket: 1}}); !errors.Is(err, fabric.ErrLinkDown) {
			t.Errorf("Send() to a peer blocked with SetGate before Connect = %v, want ErrLinkDown", err)
		}
	})
}

// While the handler is blocked on a frame from one peer, frames from other peers are still
// delivered, and acknowledgments from the blocked peer are still reported.
func TestBlockedHandlerDoesNotDelayOtherPeers(t *testing.T) {
	t.Run("timer loop idle", func(t *testing.T) { testStuckHandler(t, false) })
	t.Run("timer loop already watching", func(t *testing.T) { testStuckHandler(t, true) })
}

func testStuckHandler(t *testing.T, watching bool) {
	synctest.Test(t, func(t *testing.T) {
		const third = fabric.MemberID(0x30)
		h, cfg := newHost(), Config{Options: Options{Incarnation: 1}, StuckAfter: 50 * time.Millisecond}
		handlers, ports := map[fabric.MemberID]*recorder{}, map[fabric.MemberID]*Port{}
		for _, id := range []fabric.MemberID{dialer, self, third} {
			cfg.Self = id
			handlers[id] = newRecorder()
			ports[id] = openPort(t, h, cfg, handlers[id])
		}
		for id, p := range ports {
			for other := range ports {
				if other != id {
					if err := p.connectLocal(other, Session{PeerIncarnation: 1, Key: testKey}); err != nil {
						t.Fatal(err)
					}
				}
			}
		}
		for _, r := range handlers {
			r.await(t, "links up", func() bool { return len(r.links) == 2 })
		}
		block, entered := make(chan struct{}), make(chan struct{})
		release := sync.OnceFunc(func() { close(block) })
		defer release() // Close waits for the handler
		handlers[self].hook(func(from fabric.MemberID) {
			if from == dialer {
				entered <- struct{}{}
				<-block
			}
		})
		sendOne(t, ports[third], self, 0, 100, nil)
		handlers[self].await(t, "first frame", func() bool { return len(handlers[self].frames) == 1 })
		handlers[self].await(t, "timer loop idle", func() bool { return watching || !ports[self].timers.watching.Load() })
		sendOne(t, ports[dialer], self, 0, 1, nil)
		<-entered
		for n := range 20 {
			sendOne(t, ports[third], self, 0, uint64(n), nil)
			handlers[self].await(t, "frames from another peer", func() bool { return len(handlers[self].frames) == n+3 })
			sendOne(t, ports[self], dialer, 0, uint64(n+1), nil)
			handlers[self].await(t, "tickets for the blocked peer", func() bool { return len(handlers[self].resolved) == n+1 })
		}
		release()
		handlers[dialer].await(t, "ack", func() bool { return len(handlers[dialer].resolved) == 1 })
	})
}

// Connections that never send a hello must not block the handshake of a real peer.
func TestIdleConnectionsDoNotBlockHandshake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, atA, _ := testPair(t, nil)
		for range maxHandshakes - 2 {
			conn, err := a.medium.Dial(self.String())
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
		}
		a.Disconnect(self)
		atA.await(t, "down", func() bool { return !atA.link().Up })
		if err := a.connectLocal(self, Session{PeerIncarnation: 1, Key: testKey}); err != nil {
			t.Fatal(err)
		}
		atA.await(t, "up again", func() bool { return atA.link().Up })
		b.Close() // must not wait for the idle connections; the leak check catches any goroutine left behind
	})
}

func TestConnectReplacesSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, atA, atB := testPair(t, nil)
		key := []byte("another key for the two")
		for p, id := range map[*Port]fabric.MemberID{a: self, b: dialer} {
			// the same session again, which has no effect
			if err := p.connectLocal(id, Session{PeerIncarnation: 1, Key: testKey}); err != nil {
				t.Fatal(err)
			}
			if err := p.connectLocal(id, Session{PeerIncarnation: 1, Key: key}); err != nil {
				t.Fatal(err)
			}
		}
		up := func(r *recorder) func() bool { return func() bool { return len(r.links) >= 3 && r.link().Up } }
		atA.await(t, "up again", up(atA))
		atB.await(t, "up again", up(atB))
		sendOne(t, a, self, 0, 1, nil)
		atA.await(t, "ack", func() bool { return len(atA.resolved) == 1 && atA.resolved[0].Acked() })
	})
}

func TestPortRetainsBoundedNumberOfDisconnectedPeers(t *testing.T) {
	p := openPort(t, newHost(), Config{Options: Options{Self: 1}, RedialInterval: time.Minute}, newRecorder())
	for id := range fabric.MemberID(maxKnown + 50) {
		if err := p.Connect(id+2, Session{Key: testKey}); err != nil {
			t.Fatal(err)
		}
		p.Disconnect(id + 2)
	}
	if n := len(p.peers.Load().known); n > maxKnown {
		t.Errorf("port retains %d peers, want at most %d", n, maxKnown)
	}
}

// fakeClock advances by step on every reading.
type fakeClock struct{ now, step time.Duration }

func (c *fakeClock) read() time.Duration { c.now += c.step; return c.now }

func TestBusyPollingBacksOffWhenItFindsNoWork(t *testing.T) {
	never := func() bool { return false }
	c := &fakeClock{step: time.Microsecond}
	s := spinner{limit: 20 * time.Microsecond}
	tries := func(n int) (spun int) {
		for range n {
			before := c.now
			s.spin(c.read, never)
			if c.now-before > 2*c.step {
				spun++
			}
			c.now += 30 * time.Microsecond // simulate a sleep
		}
		return spun
	}
	if n := tries(1000); n > 100 {
		t.Errorf("spun unsuccessfully in %d of 1000 waits, want at most 100", n)
	}
	if s.backoff != maxIdleBackoff {
		t.Errorf("backoff = %v, want maxIdleBackoff", s.backoff)
	}
	c.now += maxIdleBackoff
	looks := 0
	if !s.spin(c.read, func() bool { looks++; return looks == 3 }) || s.backoff != 0 {
		t.Error("a successful spin did not reset the backoff")
	}
	c.step = 2 * spinGap // simulate preemption
	for range 50 {
		c.now += maxBusyBackoff
		if s.spin(c.read, never) {
			t.Fatal("spin() = true, want false")
		}
	}
	if s.backoff != maxBusyBackoff {
		t.Errorf("backoff on a contended CPU = %v, want maxBusyBackoff", s.backoff)
	}
	off := spinner{}
	if off.spin(func() time.Duration { t.Error("a disabled spinner read the clock"); return 0 }, never) {
		t.Error("spin() = true, want false")
	}
}

// While the reader is blocked, Send itself checks which slots the peer has freed. It keeps
// accepting frames until maxUnreported acknowledgments are waiting to be reported.
func TestSendReusesFreedSlotsWhileHandlerIsBlocked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, atA, atB := testPair(t, func(c *Config) {
			c.StuckAfter, c.MaxFrame, c.Slots = time.Hour, 1024, [fabric.Lanes]int{8, 8, 8}
		})
		block, entered := make(chan struct{}), make(chan struct{}, 1)
		release := sync.OnceFunc(func() { close(block) })
		t.Cleanup(release)
		atA.hook(func(fabric.MemberID) { entered <- struct{}{}; <-block })
		sendOne(t, b, dialer, fabric.LaneControl, 1, nil)
		<-entered // a's reader is now blocked and reports no acknowledgments
		slots := a.layout.slots[fabric.LaneAppend]
		for n := range maxUnreported {
			atB.await(t, "a free slot", func() bool { return len(atB.frames) > n-slots })
			sendOne(t, a, self, fabric.LaneAppend, uint64(n+1), nil)
		}
		atB.await(t, "all frames", func() bool { return len(atB.frames) == maxUnreported })
		a.Stats(nil) // Stats also picks up the latest acknowledgments
		if err := a.Send([]fabric.Outgoing{
			{To: []fabric.MemberID{self}, Lane: fabric.LaneAppend, Ticket: 1 << 40},
		}); !errors.Is(err, fabric.ErrNoCredit) {
			t.Errorf("Send() beyond maxUnreported = %v, want ErrNoCredit", err)
		}
		atA.hook(nil)
		release()
		atA.await(t, "all tickets", func() bool { return len(atA.resolved) == maxUnreported })
		sendOne(t, a, self, fabric.LaneAppend, 1<<41, nil)
	})
}
