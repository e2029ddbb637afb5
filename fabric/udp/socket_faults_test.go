package udp

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/fabric"
)

// faultySocket simulates a full socket buffer, a smaller interface MTU and read errors.
type faultySocket struct {
	socket
	full   atomic.Bool
	fulls  atomic.Int64
	waits  atomic.Int64
	mtu    atomic.Int64 // 0 means unlimited
	broken atomic.Int64 // number of reads that will fail
}

func (c *faultySocket) newSender() sender { return &faultySender{c.socket.newSender(), c} }

func (c *faultySocket) newReceiver() receiver { return &faultyReceiver{c.socket.newReceiver(), c} }

type faultySender struct {
	sender
	c *faultySocket
}

func (s *faultySender) send(b []byte, seg int, to netip.AddrPort, wait bool) (int, error) {
	if m := s.c.mtu.Load(); m > 0 && int64(seg) > m {
		return 0, errTooBig
	}
	if s.c.full.Load() {
		s.c.fulls.Add(1)
		if !wait {
			return 0, errAgain
		}
		s.c.waits.Add(1)
		if len(b) > seg { // Simulate a partial write.
			n, _ := s.sender.send(b[:seg], seg, to, true)
			return n, errAgain
		}
	}
	return s.sender.send(b, seg, to, wait)
}

type faultyReceiver struct {
	receiver
	c *faultySocket
}

func (r *faultyReceiver) recv(b []byte, wait bool) (int, int, netip.AddrPort, error) {
	if r.c.broken.Add(-1) >= 0 {
		return 0, 0, netip.AddrPort{}, errors.New("injected read error")
	}
	return r.receiver.recv(b, wait)
}

// faultyPair returns a connected pair in which member a has a faultySocket. The caller must run in
// a synctest bubble.
func faultyPair(t *testing.T, edit func(*Config)) (*pair, *faultySocket) {
	t.Helper()
	p := &pair{ha: newRecorder(), hb: newRecorder(), net: newMemoryNet()}
	cfg := Config{Self: idA, Listen: "127.0.0.1:0"}
	if edit != nil {
		edit(&cfg)
	}
	full := cfg.withDefaults()
	c, err := p.net.open(&full)
	if err != nil {
		t.Fatal(err)
	}
	m := &faultySocket{socket: c}
	p.a = newPort(&full, p.ha, m)
	t.Cleanup(func() { p.a.Close() })
	cfg.Self = idB
	p.b = mustPort(t, cfg, p.hb, p.net)
	t.Cleanup(func() { p.b.Close() })
	p.connect(t, 1, 1, 0)
	p.awaitUp(t)
	return p, m
}

// When the socket buffer is full, the pump must wait for space, and no frame may be lost or
// duplicated.
func TestFullSocketBufferLosesNoFrames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, m := faultyPair(t, func(c *Config) { c.maxDatagram = minDatagram })
		const n = 300
		for i := range n {
			m.full.Store(i%10 < 5)
			body := fmt.Sprintf("%04d%s", i, strings.Repeat("z", 700))
			if err := p.a.Send([]fabric.Outgoing{frameTo(idB, fabric.LaneAppend, body, 1)}); err != nil {
				t.Fatal(err)
			}
			if i%7 == 0 {
				time.Sleep(100 * time.Microsecond) // Pause so that the link becomes idle.
			}
		}
		m.full.Store(false)
		p.hb.await(t, "all arrive", func() bool { return len(p.hb.bodies[fabric.LaneAppend]) == n })
		p.hb.mu.Lock()
		defer p.hb.mu.Unlock()
		for i, b := range p.hb.bodies[fabric.LaneAppend] {
			if b[:4] != fmt.Sprintf("%04d", i) {
				t.Fatalf("F1: got frame %s, want %d", b[:4], i)
			}
		}
		if m.fulls.Load() == 0 || m.waits.Load() == 0 {
			t.Errorf("test is ineffective: the socket was full %d times, with %d blocking sends", m.fulls.Load(), m.waits.Load())
		}
	})
}

// The link must shrink its datagrams when the kernel rejects the current size.
func TestDatagramSizeFollowsInterfaceMTU(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, m := faultyPair(t, nil)
		pe := p.a.peers.Load().byID[idB]
		size := func() int {
			pe.mu.Lock()
			defer pe.mu.Unlock()
			return pe.link.mtu.size
		}
		p.ha.await(t, "path MTU", func() bool { return size() > 9000 })
		m.mtu.Store(4000)
		for i := range 5 {
			if err := p.a.Send([]fabric.Outgoing{frameTo(idB, fabric.LaneBulk, strings.Repeat("w", 100_000), uint64(i+1))}); err != nil {
				t.Fatal(err)
			}
		}
		p.hb.await(t, "all arrive", func() bool { return len(p.hb.bodies[fabric.LaneBulk]) == 5 })
		if n := size(); n > 4000 {
			t.Errorf("datagram size = %d, want at most the interface limit of 4000", n)
		}
	})
}

func TestReaderSurvivesReadErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, m := faultyPair(t, nil)
		m.broken.Store(5)
		p.exchange(t, "through")
		p.ha.await(t, "errors happened", func() bool { return m.broken.Load() < 0 })
	})
}

func TestWildcardSocketServesIPv4AndIPv6(t *testing.T) {
	h := newRecorder()
	cfg := Config{Self: 1, Listen: ":0"}
	tolerateStalls(&cfg)
	center := mustPort(t, cfg, h, nil)
	defer center.Close()
	port := center.LocalAddr().Port()
	for i, host := range []string{"127.0.0.1", "::1"} {
		if host == "::1" {
			requireIPv6(t)
		}
		id := fabric.MemberID(i + 2)
		hp := newRecorder()
		cfg.Self = id
		cfg.Listen = net.JoinHostPort(host, "0")
		p := mustPort(t, cfg, hp, nil)
		defer p.Close()
		at, there := testKeys(1, id, 1, 1, 0)
		at.Addr = p.LocalAddr()
		there.Addr = netip.AddrPortFrom(netip.MustParseAddr(host), port)
		if err := errors.Join(center.Connect(id, at), p.Connect(1, there)); err != nil {
			t.Fatal(err)
		}
		hp.await(t, "up over "+host, hp.isUp)
		if err := center.Send([]fabric.Outgoing{frameTo(id, fabric.LaneControl, "hello", 1)}); err != nil {
			h.await(t, "center up over "+host, func() bool { return len(h.links) > i })
			if err := center.Send([]fabric.Outgoing{frameTo(id, fabric.LaneControl, "hello", 1)}); err != nil {
				t.Fatal(err)
			}
		}
		hp.await(t, "a frame over "+host, func() bool { return len(hp.bodies[fabric.LaneControl]) == 1 })
	}
}

// Batches must be delivered both with and without UDP_SEGMENT.
func TestDeliveryWithAndWithoutOffload(t *testing.T) {
	for _, off := range []bool{false, true} {
		t.Run(fmt.Sprintf("disabled=%v", off), func(t *testing.T) {
			p := newKernelPair(t, func(c *Config) { c.disableOffload, c.maxDatagram = off, 1400 })
			if want := !off && gsoSupported(); p.a.info.gso != want {
				t.Errorf("gso = %v, want %v", p.a.info.gso, want)
			}
			for i := range 20 {
				if err := p.a.Send([]fabric.Outgoing{frameTo(idB, fabric.LaneBulk, strings.Repeat("v", 50_000), uint64(i+1))}); err != nil {
					t.Fatal(err)
				}
			}
			p.hb.await(t, "all arrive", func() bool { return len(p.hb.bodies[fabric.LaneBulk]) == 20 })
		})
	}
}

func TestBusyPollingReaderDeliversFramesAndExitsOnClose(t *testing.T) {
	p := newKernelPair(t, func(c *Config) { c.Spin = 30 * time.Microsecond })
	for i := range 50 {
		p.exchange(t, fmt.Sprint("round ", i))
	}
	if err := p.a.Close(); err != nil {
		t.Error(err)
	}
	p.hb.await(t, "b sees the link go down", func() bool { return !p.hb.isUp() })
}

// This test calls all methods from many goroutines. It gives the race detector something to find,
// and checks that frames are still delivered in order.
func TestConcurrentUseKeepsFrameOrder(t *testing.T) {
	p := newPairOf(t, newTestNet(1), func(c *Config) {
		c.IdleTimeout, c.TicketTimeout, c.stuckAfter = 500*time.Millisecond, 500*time.Millisecond, time.Millisecond
		c.MaxFrame = 32 << 10
		c.Window = [fabric.Lanes]int{64 << 10, 128 << 10, 64 << 10}
	}, func(r *recorder, peer fabric.MemberID) fabric.Handler {
		return &orderCheck{t: t, recorder: r, from: peer}
	})
	p.net.mu.Lock()
	p.net.loss, p.net.double, p.net.reorder = 0.02, 0.02, 0.02
	p.net.mu.Unlock()
	stop := time.Now().Add(1500 * time.Millisecond)
	var wg sync.WaitGroup
	var version atomic.Uint64
	busy := func(port *Port, self, to fabric.MemberID) {
		for i := range 3 {
			rng := rand.New(rand.NewPCG(uint64(i), uint64(self)))
			wg.Go(func() {
				for time.Now().Before(stop) {
					o := frameTo(to, fabric.Lane(rng.IntN(3)), strings.Repeat("u", rng.IntN(3000)), rng.Uint64()|1)
					port.Send([]fabric.Outgoing{o, o, o})
					if rng.IntN(5) == 0 {
						port.Publish(fabric.Row{Owner: self, Incarnation: 1, Version: version.Add(1)}, []fabric.MemberID{to})
					}
					if rng.IntN(50) == 0 {
						port.Stats(nil)
					}
					time.Sleep(time.Duration(rng.IntN(300)) * time.Microsecond)
				}
			})
		}
	}
	busy(p.a, idA, idB)
	busy(p.b, idB, idA)
	wg.Go(func() {
		for salt := uint64(100); time.Now().Before(stop); salt++ {
			time.Sleep(40 * time.Millisecond)
			switch salt % 4 {
			case 0:
				p.a.SetGate(idB, false)
				time.Sleep(5 * time.Millisecond)
				p.a.SetGate(idB, true)
			case 1:
				p.b.Disconnect(idA)
				p.connect(t, 1, 1, salt)
			default:
				p.connect(t, 1, 1, salt)
			}
		}
	})
	wg.Wait()
	p.net.mu.Lock()
	p.net.loss, p.net.double, p.net.reorder = 0, 0, 0
	p.net.mu.Unlock()
	for _, x := range []struct {
		from *Port
		to   fabric.MemberID
		h    *recorder
	}{{p.a, idB, p.hb}, {p.b, idA, p.ha}} {
		x.h.await(t, "frames flow again", func() bool {
			x.from.Send([]fabric.Outgoing{frameTo(x.to, fabric.LaneControl, "the end", 1)})
			return slices.Contains(x.h.bodies[fabric.LaneControl], "the end")
		})
	}
}

// orderCheck is a handler that verifies that frames and gaps arrive in sequence order, and that
// calls for one peer are never concurrent.
type orderCheck struct {
	*recorder
	t      *testing.T
	from   fabric.MemberID
	inside atomic.Int32
	next   [fabric.Lanes]uint64
	slow   int
}

func (o *orderCheck) enter(from fabric.MemberID) func() {
	if from != o.from || o.inside.Add(1) != 1 {
		o.t.Errorf("D3: two calls about %v at the same time", from)
	}
	return func() { o.inside.Add(-1) }
}

func (o *orderCheck) Deliver(from fabric.MemberID, frames []fabric.Frame) {
	defer o.enter(from)()
	for i := range frames {
		o.due(frames[i].Lane, frames[i].Link, 1)
	}
	if o.slow++; o.slow%100 == 0 {
		time.Sleep(3 * time.Millisecond)
	}
	o.recorder.Deliver(from, frames)
}

func (o *orderCheck) due(lane fabric.Lane, link, count uint64) {
	if want := max(o.next[lane], firstLinkSeq); link != want {
		o.t.Errorf("F1: got frame %d of the %v lane, want %d", link, lane, want)
	}
	o.next[lane] = link + count
}

func (o *orderCheck) Gap(from fabric.MemberID, g fabric.Gap) {
	defer o.enter(from)()
	o.due(g.Lane, g.First, g.Count)
	o.recorder.Gap(from, g)
}

func (o *orderCheck) Row(from fabric.MemberID, row fabric.Row) {
	defer o.enter(from)()
	o.recorder.Row(from, row)
}

func (o *orderCheck) Link(peer fabric.MemberID, s fabric.LinkState) {
	defer o.enter(peer)()
	o.recorder.Link(peer, s)
}
