package udp

import (
	"fmt"
	"net/netip"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/fabrictest"
	"github.com/raftdv/dv/internal/testenv"
)

// setup is a combination of port settings that must not affect delivery.
type setup struct {
	host        string
	offload     [3]bool // indexed by member
	maxDatagram int     // 0 means the path MTU
	spin        bool
	single      bool // split each batch into single datagrams
}

func (w setup) String() string {
	size := "path's size"
	if w.maxDatagram > 0 {
		size = fmt.Sprint(w.maxDatagram)
	}
	s := fmt.Sprintf("%s, offload %v, datagrams of %s", w.host, w.offload, size)
	if w.spin {
		s += ", spinning"
	}
	if w.single {
		s += ", one by one"
	}
	return s
}

// spy wraps sockets to count the use of UDP segmentation and receive offload (GSO and GRO), and to
// inject faults.
type spy struct {
	segmented, coalesced atomic.Uint64 // calls that moved several datagrams
	single               bool
	split                func(b []byte, n, seg int) (int, int) // alters the length and segment size of a received batch
}

type spySocket struct {
	socket
	spy *spy
}

func (c spySocket) newSender() sender     { return spySender{c.socket.newSender(), c.spy} }
func (c spySocket) newReceiver() receiver { return spyReceiver{c.socket.newReceiver(), c.spy} }

type spySender struct {
	sender
	spy *spy
}

func (s spySender) send(b []byte, seg int, to netip.AddrPort, wait bool) (int, error) {
	if s.spy.single && seg < len(b) {
		sent := 0
		for sent < len(b) {
			n, err := s.sender.send(b[sent:min(len(b), sent+seg)], seg, to, wait)
			if sent += n; err != nil {
				return sent, err
			}
		}
		return sent, nil
	}
	if seg < len(b) {
		s.spy.segmented.Add(1)
	}
	return s.sender.send(b, seg, to, wait)
}

type spyReceiver struct {
	receiver
	spy *spy
}

func (r spyReceiver) recv(b []byte, wait bool) (int, int, netip.AddrPort, error) {
	n, seg, from, err := r.receiver.recv(b, wait)
	if err == nil && seg < n {
		r.spy.coalesced.Add(1)
	}
	if err == nil && r.spy.split != nil {
		n, seg = r.spy.split(b, n, seg)
	}
	return n, seg, from, err
}

// offloadFactory returns a factory for clusters whose ports use the settings w. If wrap is not nil,
// it is applied to each handler.
func offloadFactory(w setup, s *spy, wrap func(fabric.Handler) fabric.Handler) fabrictest.Factory {
	return fabrictest.Factory{
		Name: w.String(),
		New: func(tb testing.TB, members []fabric.MemberID, handlers map[fabric.MemberID]fabric.Handler, opt fabrictest.Options) *fabrictest.Cluster {
			c := &testCluster{
				tb: tb, members: members, ports: make(map[fabric.MemberID]*Port),
				inc: make(map[fabric.MemberID]uint64), addr: make(map[fabric.MemberID]netip.AddrPort),
			}
			for i, id := range members {
				h := handlers[id]
				if wrap != nil {
					h = wrap(h)
				}
				cfg := suiteConfig(variant{host: w.host, offload: w.offload[i%len(w.offload)]}, opt)
				cfg.Self, cfg.MaxDatagram = id, w.maxDatagram
				cfg.IdleTimeout = opt.TicketTimeout // Tolerate stalls of the test machine.
				if w.spin {
					cfg.Spin = 50_000
				}
				c.inc[id] = 1
				c.ports[id] = mustSpiedPort(tb, cfg, h, s)
				c.addr[id] = c.ports[id].LocalAddr()
			}
			c.connectAll()
			return &fabrictest.Cluster{Port: func(id fabric.MemberID) fabric.Port { return c.ports[id] }, Close: c.close}
		},
	}
}

func mustSpiedPort(tb testing.TB, cfg Config, h fabric.Handler, s *spy) *Port {
	tb.Helper()
	if err := cfg.Validate(); err != nil {
		tb.Fatal(err)
	}
	cfg = cfg.withDefaults()
	c, err := openSocket(&cfg)
	if err != nil {
		tb.Fatal(err)
	}
	return newPort(&cfg, h, spySocket{c, s})
}

var (
	allOffload  = [3]bool{true, true, true}
	noOffload   = [3]bool{}
	someOffload = [3]bool{true, false, true}
)

// setups returns the combinations of settings to test.
func setups() []setup {
	var all []setup
	for _, offload := range [][3]bool{noOffload, allOffload, someOffload} {
		for _, size := range []int{0, 1472, minDatagram} {
			all = append(all, setup{host: "127.0.0.1", offload: offload, maxDatagram: size})
		}
	}
	return append(all,
		setup{host: "127.0.0.1", offload: allOffload, maxDatagram: 1472, single: true},
		setup{host: "127.0.0.1", offload: allOffload, spin: true},
		setup{host: "::1", offload: allOffload, maxDatagram: 1452},
		setup{host: "::1", offload: noOffload},
	)
}

// require skips the test if the host does not support the setup.
func (w setup) require(t *testing.T) {
	if w.host == "::1" {
		requireIPv6(t)
	}
	if w.offload != noOffload && !hasOffload() {
		testenv.SkipOrFail(t, "no UDP_SEGMENT: the port is not compared with and without offloads", testenv.Kernel(4, 18))
	}
}

// Delivery must be correct with any offload setting and datagram size.
func TestUDPOffloadsDoNotAffectDelivery(t *testing.T) {
	for _, w := range setups() {
		t.Run(w.String(), func(t *testing.T) {
			w.require(t)
			s := &spy{single: w.single}
			for _, v := range fabrictest.MixedLoadViolations(t, offloadFactory(w, s, nil)) {
				t.Error(v.Message)
			}
			checkOffload(t, w, s)
		})
	}
}

// checkOffload verifies that offloads were used exactly when the setup enables them.
func checkOffload(t *testing.T, w setup, s *spy) {
	if w.offload == noOffload && (s.segmented.Load() > 0 || s.coalesced.Load() > 0) {
		t.Errorf("offloads disabled: %d segmented sends and %d coalesced receives, want none", s.segmented.Load(), s.coalesced.Load())
	}
	if w.single && s.segmented.Load() > 0 {
		t.Errorf("single-datagram mode: %d segmented sends, want none", s.segmented.Load())
	}
	// Expect offloads only with small datagrams, because datagrams of 64 KiB are too large to be
	// coalesced.
	if small := w.maxDatagram > 0; w.offload != noOffload && small && !w.single && (s.segmented.Load() == 0 || s.coalesced.Load() == 0) {
		t.Errorf("offloads enabled: %d segmented sends and %d coalesced receives, want some of each", s.segmented.Load(), s.coalesced.Load())
	}
}

// hasOffload reports whether this host supports UDP segmentation offload.
func hasOffload() bool {
	cfg := Config{Self: 1, Listen: "127.0.0.1:0"}
	cfg = cfg.withDefaults()
	c, err := openSocket(&cfg)
	if err != nil {
		return false
	}
	defer c.close()
	return runtime.GOOS == "linux" && c.features().gso
}

// bugInjector wraps a handler and corrupts one batch of frames.
type bugInjector struct {
	fabric.Handler
	mu   sync.Mutex
	done bool
	bug  func(frames []fabric.Frame) ([]fabric.Frame, bool)
}

func (p *bugInjector) Deliver(from fabric.MemberID, frames []fabric.Frame) {
	p.mu.Lock()
	if !p.done {
		frames, p.done = p.bug(frames)
	}
	p.mu.Unlock()
	p.Handler.Deliver(from, frames)
}

// This is the negative control of TestUDPOffloadsDoNotAffectDelivery. It corrupts delivered frames and
// expects the delivery check to notice.
func TestDeliveryCheckDetectsCorruptedFrames(t *testing.T) {
	w := setup{host: "127.0.0.1", offload: allOffload, maxDatagram: 1472}
	batch := func(frames []fabric.Frame) bool { return len(frames) > 2 }
	for what, bug := range map[string]func(frames []fabric.Frame) ([]fabric.Frame, bool){
		"two frames of a batch are swapped": func(f []fabric.Frame) ([]fabric.Frame, bool) {
			if batch(f) && f[0].Lane == f[1].Lane {
				f[0], f[1] = f[1], f[0]
				return f, true
			}
			return f, false
		},
		"two frames of a batch swap bodies": func(f []fabric.Frame) ([]fabric.Frame, bool) {
			if batch(f) {
				f[0].Body, f[1].Body = f[1].Body, f[0].Body
				return f, true
			}
			return f, false
		},
		"a frame is duplicated": func(f []fabric.Frame) ([]fabric.Frame, bool) {
			return slices.Concat(f, f[len(f)-1:]), true
		},
		"a body is truncated": func(f []fabric.Frame) ([]fabric.Frame, bool) {
			for i := range f {
				if n := len(f[i].Body); n > 1472 {
					f[i].Body = f[i].Body[:n-1]
					return f, true
				}
			}
			return f, false
		},
		"a bit is flipped": func(f []fabric.Frame) ([]fabric.Frame, bool) {
			for i := range f {
				if n := len(f[i].Body); n > 0 {
					f[i].Body[n/2] ^= 1
					return f, true
				}
			}
			return f, false
		},
	} {
		t.Run(what, func(t *testing.T) {
			var planters []*bugInjector
			found := fabrictest.MixedLoadViolations(t, offloadFactory(w, &spy{}, func(h fabric.Handler) fabric.Handler {
				p := &bugInjector{Handler: h, bug: bug}
				planters = append(planters, p)
				return p
			}))
			struck := 0
			for _, p := range planters {
				if p.done {
					struck++
				}
			}
			if struck == 0 {
				t.Fatal("test is ineffective: the bug was never injected")
			}
			if len(found) == 0 {
				t.Error("the injected bug was not detected")
			}
		})
	}
}

// This negative control splits a received batch into datagrams at the wrong offsets. The port
// recovers by retransmitting, so the delivery check must detect the fault from the count of dropped
// datagrams.
func TestDeliveryCheckDetectsWrongGROSegmentSize(t *testing.T) {
	w := setup{host: "127.0.0.1", offload: allOffload, maxDatagram: 1472}
	w.require(t)
	for what, split := range map[string]func() func(b []byte, n, seg int) (int, int){
		"a segment of another size": func() func([]byte, int, int) (int, int) {
			var struck atomic.Bool
			return func(_ []byte, n, seg int) (int, int) {
				if seg < n && struck.CompareAndSwap(false, true) {
					return n, seg - 1
				}
				return n, seg
			}
		},
		"a segment twice the size": func() func([]byte, int, int) (int, int) {
			var struck atomic.Bool
			return func(_ []byte, n, seg int) (int, int) {
				if seg < n && struck.CompareAndSwap(false, true) {
					return n, min(n, 2*seg)
				}
				return n, seg
			}
		},
	} {
		t.Run(what, func(t *testing.T) {
			s := &spy{split: split()}
			found := fmt.Sprint(fabrictest.MixedLoadViolations(t, offloadFactory(w, s, nil)))
			if s.coalesced.Load() == 0 {
				t.Fatal("test is ineffective: no datagrams were coalesced")
			}
			if !strings.Contains(found, "has refused") {
				t.Errorf("the wrong segment size was not detected: %s", found)
			}
		})
	}
}
