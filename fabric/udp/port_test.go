package udp

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testenv"
)

// recorder is a handler that records all events.
type recorder struct {
	mu      sync.Mutex
	bodies  [fabric.Lanes][]string
	gaps    []fabric.Gap
	rows    []fabric.Row
	links   []fabric.LinkState
	settled []fabric.Resolution
	byPeer  map[fabric.MemberID]int
	block   map[fabric.MemberID]chan struct{} // Deliver blocks until the channel is closed
}

func newRecorder() *recorder {
	return &recorder{byPeer: make(map[fabric.MemberID]int), block: make(map[fabric.MemberID]chan struct{})}
}

func (r *recorder) note(f func()) {
	r.mu.Lock()
	f()
	r.mu.Unlock()
}

func (r *recorder) Deliver(from fabric.MemberID, frames []fabric.Frame) {
	var wait chan struct{}
	r.note(func() {
		for i := range frames {
			r.bodies[frames[i].Lane] = append(r.bodies[frames[i].Lane], string(frames[i].Body))
		}
		r.byPeer[from] += len(frames)
		wait = r.block[from]
	})
	if wait != nil {
		<-wait
	}
}

func (r *recorder) Gap(_ fabric.MemberID, g fabric.Gap) {
	r.note(func() { r.gaps = append(r.gaps, g) })
}

func (r *recorder) Row(_ fabric.MemberID, row fabric.Row) {
	r.note(func() { row.Sections = bytes.Clone(row.Sections); r.rows = append(r.rows, row) })
}

func (r *recorder) Resolve(s []fabric.Resolution) {
	r.note(func() { r.settled = append(r.settled, s...) })
}

func (r *recorder) Link(_ fabric.MemberID, s fabric.LinkState) {
	r.note(func() { r.links = append(r.links, s) })
}

// await polls cond with r.mu held, and reports the recorded events if it never returns true.
func (r *recorder) await(tb testing.TB, what string, cond func() bool) {
	tb.Helper()
	met := poll.Within(poll.Timeout, func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		return cond()
	})
	if !met {
		r.mu.Lock()
		defer r.mu.Unlock()
		tb.Fatalf("timed out waiting for: %s; links %+v, gaps %+v, %d resolved", what, r.links, r.gaps, len(r.settled))
	}
}

func (r *recorder) isUp() bool { return len(r.links) > 0 && r.links[len(r.links)-1].Up }

// pair is two connected ports.
type pair struct {
	a, b     *Port
	ha, hb   *recorder
	atA, atB Session
	net      *testNet
}

const idA, idB = fabric.MemberID(0xa), fabric.MemberID(0xb)

// newPair returns a pair with memory sockets. The caller must run in a synctest bubble.
func newPair(t *testing.T, edit func(*Config)) *pair {
	return newPairOf(t, newMemoryNet(), edit, plainRecorder)
}

// newKernelPair returns a pair with kernel sockets and long timeouts.
func newKernelPair(t *testing.T, edit func(*Config)) *pair {
	configure := func(cfg *Config) {
		tolerateStalls(cfg)
		if edit != nil {
			edit(cfg)
		}
	}
	return newPairOf(t, newTestNet(1), configure, plainRecorder)
}

// A recorderWrapper returns the handler for a member of a pair. peer is the ID of the other member.
type recorderWrapper func(r *recorder, peer fabric.MemberID) fabric.Handler

func plainRecorder(r *recorder, _ fabric.MemberID) fabric.Handler { return r }

// newPairOf returns a pair on the given network.
func newPairOf(t *testing.T, n *testNet, edit func(*Config), wrap recorderWrapper) *pair {
	t.Helper()
	p := &pair{ha: newRecorder(), hb: newRecorder(), net: n}
	open := func(id fabric.MemberID, h fabric.Handler) *Port {
		cfg := Config{Self: id, Listen: "127.0.0.1:0"}
		if edit != nil {
			edit(&cfg)
		}
		port := mustPort(t, cfg, h, p.net)
		t.Cleanup(func() { port.Close() })
		return port
	}
	p.a, p.b = open(idA, wrap(p.ha, idB)), open(idB, wrap(p.hb, idA))
	p.connect(t, 1, 1, 0)
	p.awaitUp(t)
	return p
}

func (p *pair) connect(t *testing.T, incA, incB, salt uint64) {
	t.Helper()
	p.atA, p.atB = testKeys(idA, idB, incA, incB, salt)
	p.atA.Addr, p.atB.Addr = p.b.LocalAddr(), p.a.LocalAddr()
	if err := errors.Join(p.a.Connect(idB, p.atA), p.b.Connect(idA, p.atB)); err != nil {
		t.Fatal(err)
	}
}

// awaitUp waits until both ends are up. It also checks the ports, because the handlers' state may
// belong to the previous session.
func (p *pair) awaitUp(t *testing.T) {
	t.Helper()
	up := func(port *Port) bool {
		s := port.Stats(nil)
		return len(s) == 1 && s[0].Up
	}
	p.ha.await(t, "a is up", func() bool { return p.ha.isUp() && up(p.a) })
	p.hb.await(t, "b is up", func() bool { return p.hb.isUp() && up(p.b) })
}

func frameTo(to fabric.MemberID, lane fabric.Lane, body string, ticket uint64) fabric.Outgoing {
	return fabric.Outgoing{To: []fabric.MemberID{to}, Lane: lane, Body: []byte(body), Ticket: ticket}
}

// sendWithCredit sends a frame as soon as flow control allows it.
func sendWithCredit(t *testing.T, p *Port, o fabric.Outgoing) {
	t.Helper()
	var err error
	poll.Until(t, "the link has credit", func() bool {
		err = p.Send([]fabric.Outgoing{o})
		return !errors.Is(err, fabric.ErrNoCredit)
	})
	if err != nil {
		t.Fatal(err)
	}
}

// exchange sends a frame in each direction and waits for both to arrive.
func (p *pair) exchange(t *testing.T, word string) {
	t.Helper()
	for _, x := range []struct {
		from *Port
		to   fabric.MemberID
		h    *recorder
	}{{p.a, idB, p.hb}, {p.b, idA, p.ha}} {
		if err := x.from.Send([]fabric.Outgoing{frameTo(x.to, fabric.LaneControl, word, 1)}); err != nil {
			t.Fatal(err)
		}
		x.h.await(t, word+" arrives", func() bool { return slices.Contains(x.h.bodies[fabric.LaneControl], word) })
	}
}

// capture records the datagrams that port a sends. Calling stop ends the recording and returns
// them.
func (p *pair) capture() (stop func() [][]byte) {
	var got [][]byte
	p.net.mu.Lock()
	p.net.seen = func(from, _ netip.AddrPort, b []byte) {
		if from == p.a.LocalAddr() {
			got = append(got, bytes.Clone(b))
		}
	}
	p.net.mu.Unlock()
	return func() [][]byte {
		p.net.mu.Lock()
		defer p.net.mu.Unlock()
		p.net.seen = nil
		return got
	}
}

// An unordered frame on an idle link must be sent on the caller's goroutine, and not by the pump.
func TestFrameWithoutOrderingGuaranteeIsSentOnCallersGoroutine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t, nil)
		var inline atomic.Bool
		p.net.mu.Lock()
		p.net.seen = func(_, _ netip.AddrPort, _ []byte) {
			if bytes.Contains(debug.Stack(), []byte("(*Port).Send(")) {
				inline.Store(true)
			}
		}
		p.net.mu.Unlock()

		sentInline := func(class fabric.Class) bool {
			time.Sleep(100 * time.Millisecond) // Let the link become idle.
			synctest.Wait()

			o := frameTo(idB, fabric.LaneAppend, "frame", 0)
			o.Class = class
			if err := p.a.Send([]fabric.Outgoing{o}); err != nil {
				t.Fatal(err)
			}
			return inline.Swap(false)
		}
		if !sentInline(fabric.ClassUnordered) {
			t.Error("an unordered frame was not sent inline")
		}
		if sentInline(fabric.ClassFIFO) {
			t.Error("negative control: a FIFO frame was also sent inline")
		}
	})
}

func TestUnauthenticatedDatagramsGetNoResponse(t *testing.T) {
	p := newKernelPair(t, nil)
	stop := p.capture()
	p.exchange(t, "one")
	datagrams := stop()
	if len(datagrams) == 0 {
		t.Fatal("nothing was captured")
	}
	d := datagrams[0]
	edit := func(f func(b []byte) []byte) []byte { return f(bytes.Clone(d)) }
	stranger := listenLoopback(t)
	to := net.UDPAddrFromAddrPort(p.b.LocalAddr())
	for _, c := range []struct {
		reason verdict
		b      []byte
	}{
		{replayed, d},
		{authFailed, edit(func(b []byte) []byte { b[len(b)-1] ^= 1; b[12] += 200; return b })},
		{authFailed, edit(func(b []byte) []byte { b[12] += 200; return b })},
		{authFailed, edit(func(b []byte) []byte { b[12] += 201; b[3] += 7; return b })},          // wrong key generation
		{authFailed, edit(func(b []byte) []byte { b[12] += 202; b[2] ^= flagAckNow; return b })}, // altered header flag
		{authFailed, edit(func(b []byte) []byte { b[12] += 203; return b[:len(b)-5] })},
		{badFormat, d[:overhead-1]},
		{badFormat, edit(func(b []byte) []byte { b[0] = 'x'; return b })},
		{badVersion, edit(func(b []byte) []byte { b[1]++; return b })},
		{badVersion, edit(func(b []byte) []byte { b[2] |= 0x80; return b })},
		{badIndex, edit(func(b []byte) []byte { b[5]++; return b })},
		{badIndex, make([]byte, 0)},
	} {
		if len(c.b) == 0 {
			continue
		}
		before := p.b.refusals[c.reason].Load()
		if _, err := stranger.WriteTo(c.b, to); err != nil {
			t.Fatal(err)
		}
		p.hb.await(t, c.reason.String()+" is counted", func() bool { return p.b.refusals[c.reason].Load() == before+1 })
	}
	p.exchange(t, "two")
	stranger.SetReadDeadline(time.Now().Add(50 * time.Millisecond))
	if n, from, err := stranger.ReadFrom(make([]byte, 2048)); err == nil {
		t.Errorf("got a response of %d bytes from %v, want none", n, from)
	}
	p.hb.mu.Lock()
	defer p.hb.mu.Unlock()
	if got := p.hb.bodies[fabric.LaneControl]; !slices.Equal(got, []string{"one", "two"}) {
		t.Errorf("delivered %q, want one and two", got)
	}
}

func TestKeyUpdatesSucceedUnderPacketLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t, func(c *Config) { c.rekeyAfter, c.maxDatagram = 32, minDatagram })
		p.net.mu.Lock()
		p.net.loss, p.net.reorder = 0.02, 0.05
		p.net.mu.Unlock()
		const frames = 2000
		for i := range frames {
			body := fmt.Sprintf("%04d%s", i, strings.Repeat("x", 1000))
			sendWithCredit(t, p.a, frameTo(idB, fabric.LaneAppend, body, 1))
		}
		p.hb.await(t, "all arrive", func() bool { return len(p.hb.bodies[fabric.LaneAppend]) == frames })
		pe := p.a.peers.Load().byID[idB]
		pe.mu.Lock()
		gen := pe.link.sendKeys.cur.Generation
		pe.mu.Unlock()
		if gen < 10 {
			t.Errorf("key generation = %d after %d frames, want at least 10", gen, frames)
		}
		if n := p.b.refusals[authFailed].Load(); n > 0 {
			t.Errorf("%d datagrams failed authentication", n)
		}
	})
}

func TestLongIdleTimeoutDoesNotDelayRecoveryFromAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t, func(c *Config) {
			c.IdleTimeout = time.Minute
			c.TicketTimeout = time.Minute
		})
		setLoss := func(share float64) {
			p.net.mu.Lock()
			defer p.net.mu.Unlock()
			p.net.loss = share
		}

		setLoss(1)
		sendWithCredit(t, p.a, frameTo(idB, fabric.LaneAppend, "x", 1))
		time.Sleep(10 * time.Second)
		setLoss(0)

		healed := time.Now()
		p.hb.await(t, "the frame arrives", func() bool { return len(p.hb.bodies[fabric.LaneAppend]) == 1 })
		if took := time.Since(healed); took > 300*time.Millisecond {
			t.Errorf("the frame arrived %v after the outage, want at most 300ms", took)
		}
	})
}

// While Deliver blocks for one peer, other peers must be served, and the blocked peer's frames must
// be delivered afterwards.
func TestBlockedHandlerDoesNotStallOtherPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newRecorder()
		network := newMemoryNet()
		center := mustPort(t, Config{Self: 1, Listen: "127.0.0.1:0"}, h, network)
		defer center.Close()
		ports := make(map[fabric.MemberID]*Port)
		hs := make(map[fabric.MemberID]*recorder)
		ids := []fabric.MemberID{2, 3, 4, 5}
		for _, id := range ids {
			hs[id] = newRecorder()
			ports[id] = mustPort(t, Config{Self: id, Listen: "127.0.0.1:0"}, hs[id], network)
			defer ports[id].Close()
			at, there := testKeys(1, id, 1, 1, 0)
			at.Addr, there.Addr = ports[id].LocalAddr(), center.LocalAddr()
			if err := errors.Join(center.Connect(id, at), ports[id].Connect(1, there)); err != nil {
				t.Fatal(err)
			}
			hs[id].await(t, "up", hs[id].isUp)
		}
		gates := make(map[fabric.MemberID]chan struct{})
		h.mu.Lock()
		for _, id := range ids[:3] { // Block the handler for three peers.
			gates[id] = make(chan struct{})
			h.block[id] = gates[id]
		}
		h.mu.Unlock()
		send := func(id fabric.MemberID, n int) {
			for i := range n {
				body := fmt.Sprintf("%d from %v", i, id)
				sendWithCredit(t, ports[id], frameTo(1, fabric.LaneAppend, body, uint64(i+1)))
			}
		}
		const n = 200
		for _, id := range ids {
			send(id, 1)
			h.await(t, "the first frame", func() bool { return h.byPeer[id] == 1 })
		}
		for _, id := range ids {
			send(id, n-1)
		}
		h.await(t, "all frames of the unblocked peer", func() bool { return h.byPeer[5] == n })
		for _, id := range ids[:3] {
			hs[id].await(t, "F2: tickets of frames to a stuck handler resolve", func() bool { return len(hs[id].settled) == n })
		}
		h.mu.Lock()
		for _, id := range ids[:3] {
			if h.byPeer[id] != 1 {
				t.Errorf("%d frames of %v were delivered during the first call", h.byPeer[id], id)
			}
			delete(h.block, id)
		}
		h.mu.Unlock()
		for _, g := range gates {
			close(g)
		}
		for _, id := range ids {
			h.await(t, "the remaining frames", func() bool { return h.byPeer[id] == n })
		}
		h.await(t, "replaced readers exit", func() bool { return center.readers.Load() == 1 })
	})
}

func TestPortSwitchesToNATAddressOfPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t, nil)
		p.exchange(t, "before")
		// Simulate a NAT in front of member a, so that only the NAT's outside address reaches that
		// member.
		relay, err := p.net.open(&Config{Listen: "127.0.0.1:0"})
		if err != nil {
			t.Fatal(err)
		}
		outside := relay.localAddr()
		var wg sync.WaitGroup
		wg.Go(func() {
			buf := make([]byte, 1<<16)
			for {
				n, _, from, err := relay.newReceiver().recv(buf, true)
				if err != nil {
					return
				}
				if from == p.b.LocalAddr() {
					relay.newSender().send(buf[:n], n, p.a.LocalAddr(), true)
				}
			}
		})
		defer wg.Wait()
		defer relay.close()
		p.net.mu.Lock()
		p.net.rename = func(from netip.AddrPort) netip.AddrPort {
			switch from {
			case p.a.LocalAddr():
				return outside
			case outside:
				return p.b.LocalAddr()
			}
			return from
		}
		p.net.mu.Unlock()
		p.net.setCut(p.b.LocalAddr(), p.a.LocalAddr(), true)
		p.exchange(t, "after")
		pe := p.b.peers.Load().byID[idA]
		pe.mu.Lock()
		dest := pe.link.path.dest
		pe.mu.Unlock()
		if dest != outside {
			t.Errorf("b sends to %v, a appears at %v", dest, outside)
		}
		p.hb.mu.Lock()
		defer p.hb.mu.Unlock()
		for _, s := range p.hb.links[1:] {
			t.Errorf("unexpected link event: %+v", s)
		}
	})
}

func TestSetGateBlocksAndUnblocksTrafficWithPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t, func(c *Config) { c.IdleTimeout = 300 * time.Millisecond })
		p.exchange(t, "one")
		// Drop the acknowledgements, so that the next frame stays unacknowledged.
		p.net.setCut(p.b.LocalAddr(), p.a.LocalAddr(), true)
		if err := p.a.Send([]fabric.Outgoing{frameTo(idB, fabric.LaneAppend, "lost?", 7)}); err != nil {
			t.Fatal(err)
		}
		p.a.SetGate(idB, false)
		p.net.setCut(p.b.LocalAddr(), p.a.LocalAddr(), false)
		p.ha.await(t, "the ticket is lost", func() bool {
			return slices.ContainsFunc(p.ha.settled, func(r fabric.Resolution) bool {
				return r.Ticket == 7 && errors.Is(r.Err, fabric.ErrLost) && errors.Is(r.Err, errGateClosed)
			})
		})
		p.ha.await(t, "link is down", func() bool { return !p.ha.isUp() && errors.Is(p.ha.links[len(p.ha.links)-1].Err, errGateClosed) })
		err := p.a.Send([]fabric.Outgoing{frameTo(idB, fabric.LaneAppend, "no", 8)})
		if !errors.Is(err, fabric.ErrLinkDown) || !errors.Is(err, errGateClosed) {
			t.Errorf("Send to a peer blocked with SetGate = %v, want ErrLinkDown and errGateClosed", err)
		}
		p.hb.await(t, "b sees the link go down", func() bool { return !p.hb.isUp() })
		if n := p.a.Stats(nil)[0].Refused; n > 0 {
			t.Errorf("%d datagrams at the closed gate count as failures of authentication", n)
		}
		p.a.SetGate(idB, true)
		p.awaitUp(t)
		p.exchange(t, "two")
		p.a.SetGate(0xc, false) // Block traffic with a peer that is not connected yet.
		s, _ := testKeys(idA, 0xc, 1, 1, 0)
		s.Addr = p.b.LocalAddr()
		if err := p.a.Connect(0xc, s); err != nil {
			t.Fatal(err)
		}
		if err := p.a.Send([]fabric.Outgoing{frameTo(0xc, 0, "x", 1)}); !errors.Is(err, errGateClosed) {
			t.Errorf("Send to a peer blocked with SetGate before Connect = %v, want errGateClosed", err)
		}
	})
}

func TestUnreachablePeerIsReportedWithAddress(t *testing.T) {
	h := newRecorder()
	p := mustPort(t, Config{Self: idA, Listen: "127.0.0.1:0", IdleTimeout: 100 * time.Millisecond}, h, nil)
	defer p.Close()
	nobody := listenLoopback(t)
	s, _ := testKeys(idA, idB, 1, 1, 0)
	s.Addr = nobody.LocalAddr().(*net.UDPAddr).AddrPort()
	if err := p.Connect(idB, s); err != nil {
		t.Fatal(err)
	}
	h.await(t, "down", func() bool { return len(h.links) > 0 })
	h.mu.Lock()
	st := h.links[0]
	h.mu.Unlock()
	if st.Up || !errors.Is(st.Err, errNoResponse) || !strings.Contains(st.Err.Error(), s.Addr.String()) {
		t.Errorf("%+v", st)
	}
	if err := p.Send([]fabric.Outgoing{frameTo(idB, 0, "x", 1)}); !errors.Is(err, fabric.ErrLinkDown) {
		t.Errorf("Send: %v", err)
	}
}

// A new session must continue the frame numbering of the previous session, so that the receiver
// reports the frames lost in between as a gap.
func TestSequenceNumbersContinueAcrossSessions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t, nil)
		delivered := uint64(0)
		for salt := uint64(1); salt < 6; salt++ {
			if salt%2 == 1 {
				if err := p.a.Publish(fabric.Row{Owner: idA, Incarnation: 1, Version: salt}, nil); err != nil {
					t.Fatal(err)
				}
				p.hb.await(t, "the row", func() bool { n := len(p.hb.rows); return n > 0 && p.hb.rows[n-1].Version == salt })
			}
			p.exchange(t, fmt.Sprint("session ", salt))
			delivered++
			p.net.setCut(p.a.LocalAddr(), p.b.LocalAddr(), true)
			for i := range 3 {
				if err := p.a.Send([]fabric.Outgoing{frameTo(idB, fabric.LaneControl, "lost", uint64(i)+10)}); err != nil {
					t.Fatal(err)
				}
			}
			if salt == 3 { // Also test an explicit Disconnect.
				p.a.Disconnect(idB)
				p.b.Disconnect(idA)
				if err := p.a.Send([]fabric.Outgoing{frameTo(idB, 0, "x", 1)}); !errors.Is(err, fabric.ErrUnknownPeer) {
					t.Errorf("Send after Disconnect = %v, want ErrUnknownPeer", err)
				}
			}
			p.connect(t, 1, 1, salt)
			p.net.setCut(p.a.LocalAddr(), p.b.LocalAddr(), false)
			p.ha.await(t, "the tickets are lost", func() bool {
				n := 0
				for _, r := range p.ha.settled {
					if r.Err != nil {
						n++
					}
				}
				return n == int(3*salt)
			})
			want := fabric.Gap{Lane: fabric.LaneControl, First: delivered + 1, Count: 3}
			p.hb.await(t, "the gap is reported", func() bool { return slices.Contains(p.hb.gaps, want) })
			delivered += 3
			p.awaitUp(t)
		}
		p.exchange(t, "last")
		p.hb.mu.Lock()
		defer p.hb.mu.Unlock()
		if len(p.hb.gaps) != 5 {
			t.Errorf("gaps = %+v, want 5", p.hb.gaps)
		}
		if len(p.hb.rows) != 3 {
			t.Errorf("rows = %+v, want each of the 3 versions exactly once", p.hb.rows)
		}
	})
}

func TestConnectRejectsStaleAndInvalidSessions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t, nil)
		p.exchange(t, "one")
		first := p.atA
		if err := p.a.Connect(idB, first); err != nil {
			t.Errorf("Connect with the current session = %v, want nil", err)
		}
		p.exchange(t, "two")
		p.ha.mu.Lock()
		if len(p.ha.links) != 1 {
			t.Errorf("unexpected link events: %+v", p.ha.links)
		}
		p.ha.mu.Unlock()
		p.connect(t, 1, 3, 1)
		p.ha.await(t, "the new incarnation", func() bool { return p.ha.isUp() && p.ha.links[len(p.ha.links)-1].Incarnation == 3 })
		if err := p.a.Connect(idB, first); !errors.Is(err, ErrStaleSession) {
			t.Errorf("Connect with used keys = %v, want ErrStaleSession", err)
		}
		old, _ := testKeys(idA, idB, 1, 2, 9)
		old.Addr = p.b.LocalAddr()
		if err := p.a.Connect(idB, old); !errors.Is(err, ErrStaleSession) {
			t.Errorf("Connect with an older incarnation = %v, want ErrStaleSession", err)
		}
		p.a.Disconnect(idB)
		if err := p.a.Connect(idB, first); !errors.Is(err, ErrStaleSession) {
			t.Errorf("Connect with used keys after Disconnect = %v, want ErrStaleSession", err)
		}
		for name, s := range map[string]Session{
			"no address": {SendKey: first.SendKey, RecvKey: first.RecvKey, SendIndex: 1, RecvIndex: 1},
			"short keys": {Addr: first.Addr, SendKey: []byte("short"), RecvKey: []byte("short"), SendIndex: 1, RecvIndex: 1},
			"no index":   {Addr: first.Addr, SendKey: first.SendKey, RecvKey: first.RecvKey},
		} {
			if err := p.a.Connect(idB, s); err == nil {
				t.Errorf("%s: Connect succeeded, want an error", name)
			}
		}
		if p.a.Connect(idA, first) == nil || p.a.Connect(0, first) == nil {
			t.Error("Connect accepted the local ID or ID 0")
		}
	})
}

// The peer must learn of the disconnect without waiting for the idle timeout.
func TestDisconnectNotifiesPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t, func(c *Config) { c.IdleTimeout = time.Hour })
		synctest.Wait()
		p.a.Disconnect(idB)
		p.hb.await(t, "b sees the peer close the session", func() bool {
			return !p.hb.isUp() && errors.Is(p.hb.links[len(p.hb.links)-1].Err, errPeerClosed)
		})
		p.ha.await(t, "a sees the link go down", func() bool { return !p.ha.isUp() })
	})
}

// Path MTU discovery must find the large MTU of the loopback interface.
func TestMTUDiscoveryFindsLargeLoopbackMTU(t *testing.T) {
	p := newKernelPair(t, nil)
	pe := p.a.peers.Load().byID[idB]
	want := min(p.a.socket.maxDatagramSize(p.b.LocalAddr()), maxDatagram)
	p.ha.await(t, "path MTU", func() bool {
		pe.mu.Lock()
		defer pe.mu.Unlock()
		return pe.link.mtu.size == want
	})
	if want < 16<<10 {
		testenv.SkipOrFail(t, fmt.Sprintf("datagrams have %d bytes only", want), testenv.LoopbackMTU(16<<10))
	}
	if err := p.a.Send([]fabric.Outgoing{frameTo(idB, fabric.LaneBulk, strings.Repeat("x", 1<<20), 1)}); err != nil {
		t.Fatal(err)
	}
	p.hb.await(t, "a large frame", func() bool { return len(p.hb.bodies[fabric.LaneBulk]) == 1 })
	if s := p.a.Stats(nil)[0]; s.BytesSent < 1<<20 || s.BytesSent/s.DatagramsSent < 2*minDatagram {
		t.Errorf("sent %d bytes in %d datagrams, want at least 1 MiB in large datagrams", s.BytesSent, s.DatagramsSent)
	}
}

// The flow control windows must bound the memory used while a handler is blocked.
func TestBlockedHandlerUsesBoundedMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const window = 256 << 10
		p := newPair(t, func(c *Config) {
			c.MaxFrame = 64 << 10
			c.Window = [fabric.Lanes]int{window, window, window}
		})
		gate := make(chan struct{})
		p.hb.mu.Lock()
		p.hb.block[idA] = gate
		p.hb.mu.Unlock()
		rng := rand.New(rand.NewPCG(1, 1))
		body := make([]byte, 60<<10)
		refused := 0
		for range 3000 {
			time.Sleep(memoryLatency) // Let the receiver fill its buffers.
			o := frameTo(idB, fabric.Lane(rng.IntN(3)), "", 1)
			o.Body = body[:rng.IntN(len(body))]
			err := p.a.Send([]fabric.Outgoing{o})
			if errors.Is(err, fabric.ErrNoCredit) {
				refused++
			}
		}
		if refused < 2000 {
			t.Errorf("%d of 3000 frames were rejected, want at least 2000", refused)
		}
		for _, port := range []*Port{p.a, p.b} {
			for _, pe := range port.peers.Load().list {
				pe.mu.Lock()
				total := 0
				for i := range pe.link.in {
					total += cap(pe.link.in[i].buf) + len(pe.link.out[i].ring)
				}
				err := pe.link.check()
				pe.mu.Unlock()
				if err != nil {
					t.Error(err)
				}
				if total > 3*(2*window+2*window) {
					t.Errorf("%v buffers %d bytes for %v, which is too much for three windows of %d bytes",
						port.cfg.Self, total, pe.id, window)
				}
			}
		}
		close(gate)
		p.hb.await(t, "everything accepted arrives", func() bool {
			n := 0
			for _, b := range p.hb.bodies {
				n += len(b)
			}
			return n == 3000-refused
		})
	})
}

func TestValidateReportsEveryInvalidConfigField(t *testing.T) {
	bad := Config{
		Listen: "x", MaxFrame: -1, queueFrames: -1, TicketTimeout: -1, maxDatagram: 5,
		rekeyAfter: 1 << 40, socketBuffer: -1, Priority: MaxPriority + 1, Window: [fabric.Lanes]int{-1, 0, 1 << 40},
	}
	err := bad.Validate()
	for _, word := range []string{
		"Self", "MaxFrame", "queueFrames", "TicketTimeout", "maxDatagram", "rekeyAfter", "socketBuffer", "Priority",
		"control lane", "bulk lane",
	} {
		if err == nil || !strings.Contains(err.Error(), word) {
			t.Errorf("the error does not mention %q: %v", word, err)
		}
	}
	if _, err := New(Config{Self: 1}, newRecorder()); err == nil {
		t.Error("New succeeded without a Listen address")
	}
	good := Config{Self: 1, Listen: "127.0.0.1:0"}
	if err := good.Validate(); err != nil {
		t.Error(err)
	}
	c := good.withDefaults()
	for i, w := range c.Window {
		if w < minFlowWindow(c.MaxFrame) {
			t.Errorf("the %v lane cannot carry the largest frame: window %d", fabric.Lane(i), w)
		}
	}
	taken := listenLoopback(t)
	if _, err := New(Config{Self: 1, Listen: taken.LocalAddr().String()}, newRecorder()); err == nil {
		t.Error("New succeeded on an address that is already in use")
	}
}

func TestPublishRejectsMalformedStateAndStateOfOtherMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t, nil)
		if err := p.a.Publish(fabric.Row{Owner: idB, Incarnation: 1, Version: 1}, nil); !errors.Is(err, fabric.ErrBadFrame) {
			t.Errorf("Publish of another member's row = %v, want ErrBadFrame", err)
		}
		if err := p.a.Publish(fabric.Row{Owner: idA, Incarnation: 1, Version: 1, Sections: []byte("nonsense")},
			nil); !errors.Is(err, fabric.ErrBadFrame) {
			t.Errorf("Publish with malformed sections = %v, want ErrBadFrame", err)
		}
	})
}

func TestForgottenKeysAreNotUsedWithOldPacketNumbers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t, nil)
		p.exchange(t, "one")
		pe := p.a.peers.Load().byID[idB]
		old := pe.link

		p.a.Disconnect(idB)
		clear(p.a.used) // This has the effect of maxUsedSessions further sessions.
		if err := p.a.Connect(idB, p.atA); err != nil {
			t.Fatal(err)
		}

		pe.mu.Lock()
		defer pe.mu.Unlock()
		if first := pe.link.sent.first; first < old.sent.next() {
			t.Errorf("the session starts at packet %d, but its key has encrypted %d packets", first, old.sent.next())
		}
	})
}

func TestSessionWorksFromAHighPacketNumber(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t, nil)
		p.a.firstPacket = 1 << 50
		p.b.firstPacket = 1<<40 - 1

		p.connect(t, 1, 3, 1)
		time.Sleep(time.Second)
		p.awaitUp(t)
		p.exchange(t, "one")
	})
}
