package udp

import (
	"fmt"
	"net/netip"
	"runtime"
	"sync/atomic"
	"testing"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/fabrictest"
	"github.com/raftdv/dv/internal/dev/testenv"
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

func (c spySocket) newSender() sender {
	return spySender{sender: c.socket.newSender(), spy: c.spy}
}

func (c spySocket) newReceiver() receiver {
	return spyReceiver{receiver: c.socket.newReceiver(), spy: c.spy}
}

type spySender struct {
	sender
	spy *spy
}

func (s spySender) send(b []byte, seg int, to netip.AddrPort, wait bool) (int, error) {
	if s.spy.single && seg < len(b) {
		sent := 0
		for sent < len(b) {
			n, err := s.sender.send(b[sent:min(len(b), sent+seg)], seg, to, wait)
			sent += n
			if err != nil {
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
		Name:           w.String(),
		TolerateStalls: true,
		New: func(
			tb testing.TB,
			members []fabric.MemberID,
			handlers map[fabric.MemberID]fabric.Handler,
			opt fabrictest.Options,
		) *fabrictest.Cluster {
			c := &testCluster{
				tb:      tb,
				members: members,
				ports:   make(map[fabric.MemberID]*Port),
				inc:     make(map[fabric.MemberID]uint64),
				addr:    make(map[fabric.MemberID]netip.AddrPort),
			}
			for i, id := range members {
				h := handlers[id]
				if wrap != nil {
					h = wrap(h)
				}
				cfg := suiteConfig(variant{host: w.host, offload: w.offload[i%len(w.offload)]}, opt)
				cfg.Self = id
				cfg.maxDatagram = w.maxDatagram
				if w.spin {
					cfg.Spin = 50_000
				}

				c.inc[id] = 1
				c.ports[id] = mustSpiedPort(tb, cfg, h, s)
				c.addr[id] = c.ports[id].LocalAddr()
			}

			c.connectAll()
			return &fabrictest.Cluster{
				Port:  func(id fabric.MemberID) fabric.Port { return c.ports[id] },
				Close: c.close,
			}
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
	return newPort(&cfg, h, spySocket{socket: c, spy: s})
}

var (
	allOffload  = [3]bool{true, true, true}
	noOffload   = [3]bool{}
	someOffload = [3]bool{true, false, true}
)

// require skips the test if the host does not support the setup.
func (w setup) require(t *testing.T) {
	if w.host == "::1" {
		requireIPv6(t)
	}
	if w.offload != noOffload && !hasOffload() {
		testenv.SkipOrFail(t, "no UDP_SEGMENT: the port is not compared with and without offloads",
			testenv.Kernel(4, 18))
	}
}

// Delivery must be correct with any offload setting and datagram size.
func TestUDPOffloadsDoNotAffectDelivery(t *testing.T) {
	checkDelivery(t, []setup{
		{host: "127.0.0.1", offload: someOffload, maxDatagram: 1472},
		{host: "::1", offload: noOffload},
	})
}

// checkDelivery runs a mixed load with each of the setups.
func checkDelivery(t *testing.T, setups []setup) {
	for _, w := range setups {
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
		t.Errorf("offloads disabled: %d segmented sends and %d coalesced receives, want none",
			s.segmented.Load(), s.coalesced.Load())
	}
	if w.single && s.segmented.Load() > 0 {
		t.Errorf("single-datagram mode: %d segmented sends, want none", s.segmented.Load())
	}

	// Expect offloads only with small datagrams, because datagrams of 64 KiB are too large to be
	// coalesced.
	wantOffload := w.offload != noOffload && w.maxDatagram > 0 && !w.single
	if wantOffload && (s.segmented.Load() == 0 || s.coalesced.Load() == 0) {
		t.Errorf("offloads enabled: %d segmented sends and %d coalesced receives, want some of each",
			s.segmented.Load(), s.coalesced.Load())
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
