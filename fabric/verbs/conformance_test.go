package verbs

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/fabrictest"
	"github.com/raftdv/dv/fabric/internal/onesided"
)

// cluster is a set of interconnected ports.
type cluster struct {
	tb      testing.TB
	members []fabric.MemberID
	open    func(id fabric.MemberID) (func() (device, error), net.Listener)
	cut     func(from, to fabric.MemberID, on bool)
	ports   map[fabric.MemberID]*Port
	dead    map[fabric.MemberID]bool
	inc     map[fabric.MemberID]uint64
	cfg     Config
}

func (c *cluster) start(id fabric.MemberID, h fabric.Handler) {
	cfg := c.cfg
	cfg.TicketTimeout = cmp.Or(cfg.TicketTimeout, time.Hour) // A stall must not make frames expire.
	c.inc[id]++
	cfg.Self, cfg.Incarnation = id, c.inc[id]
	cfg.Device = cfg.Device.withDefaults()
	open, l := c.open(id)
	c.ports[id], c.dead[id] = newPort(open, l, cfg, h), false
}

func listen(tb testing.TB) net.Listener {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		tb.Fatal(err)
	}
	return l
}

// begin connects one member (at) to another (to), using a key derived from the session number.
func (c *cluster) begin(at, to fabric.MemberID, session uint64) {
	s := Session{
		PeerIncarnation: c.inc[to],
		Address:         c.ports[to].Address().String(),
		Key:             fmt.Appendf(nil, "sixteen bytes at least %d", session),
	}
	if err := c.ports[at].Connect(to, s); err != nil && !errors.Is(err, fabric.ErrClosed) {
		c.tb.Errorf("connect %s to %s: %v", at, to, err)
	}
}

func (c *cluster) connect(id fabric.MemberID, others []fabric.MemberID) {
	for _, o := range others {
		if o != id && !c.dead[o] {
			c.begin(id, o, 0)
			c.begin(o, id, 0)
		}
	}
}

func (c *cluster) kill(id fabric.MemberID) {
	c.dead[id] = true
	c.ports[id].Close()
}

func (c *cluster) close() {
	for _, p := range c.ports {
		p.Close()
	}
}

func (c *cluster) suiteCluster() *fabrictest.Cluster {
	return &fabrictest.Cluster{
		Port: func(id fabric.MemberID) fabric.Port { return c.ports[id] },
		Kill: c.kill,
		Restart: func(id fabric.MemberID, h fabric.Handler) {
			c.start(id, h)
			c.connect(id, c.members)
		},
		Cut:     func(from, to fabric.MemberID) { c.cut(from, to, true) },
		Restore: func(from, to fabric.MemberID) { c.cut(from, to, false) },
		Sessions: fabrictest.Sessions{
			Connect:    c.begin,
			Disconnect: func(at, to fabric.MemberID) { c.ports[at].Disconnect(to) },
			SetGate:    func(at, to fabric.MemberID, open bool) { c.ports[at].SetGate(to, open) },
		},
		Close: c.close,
	}
}

func newCluster(tb testing.TB, members []fabric.MemberID, handlers map[fabric.MemberID]fabric.Handler, opt fabrictest.Options) *cluster {
	c := &cluster{
		tb:      tb,
		members: members,
		ports:   map[fabric.MemberID]*Port{},
		dead:    map[fabric.MemberID]bool{},
		inc:     map[fabric.MemberID]uint64{},
	}
	c.cfg.Options = Options{MaxFrame: opt.MaxFrame, TicketTimeout: opt.TicketTimeout, RowInterval: opt.RowInterval}
	for i := range c.cfg.Slots {
		c.cfg.Slots[i] = opt.QueueBytes / onesided.DefaultSlotSize
	}
	return c
}

func (c *cluster) startAll(handlers map[fabric.MemberID]fabric.Handler) *fabrictest.Cluster {
	for _, id := range c.members {
		c.start(id, handlers[id])
	}
	for i, id := range c.members {
		c.connect(id, c.members[i+1:])
	}
	return c.suiteCluster()
}

// reorderingNICs returns a factory for ports on simulated NICs whose writes land in any order.
func reorderingNICs(early bool) fabrictest.Factory {
	return simulatedNICs(func(all *nics) { all.early = early })
}

// simulatedNICs is like reorderingNICs, but lets configure change the NICs.
func simulatedNICs(configure func(*nics)) fabrictest.Factory {
	return fabrictest.Factory{
		Name:           "verbs",
		TolerateStalls: true,
		New: func(
			tb testing.TB,
			members []fabric.MemberID,
			handlers map[fabric.MemberID]fabric.Handler,
			opt fabrictest.Options,
		) *fabrictest.Cluster {
			c, all, cards := newCluster(tb, members, handlers, opt), newNICs(1), map[fabric.MemberID]*nic{}
			configure(all)
			c.open = func(id fabric.MemberID) (func() (device, error), net.Listener) {
				cards[id] = &nic{all: all}
				return cards[id].open, listen(tb)
			}
			c.cut = func(from, to fabric.MemberID, on bool) { all.cut(cards[from], cards[to], on) }
			suite := c.startAll(handlers)
			suite.Arrived = func(_, _ fabric.MemberID) bool { return all.idle() }
			return suite
		},
	}
}

// TestConformance runs without hardware, on simulated NICs with the weakest ordering that RDMA
// allows.
func TestConformance(t *testing.T) { fabrictest.Run(t, reorderingNICs(false)) }

// With the smallest inline size, a flow-control record needs two writes.
func TestLinksWorkWithTheSmallestInlineSize(t *testing.T) {
	small := simulatedNICs(func(all *nics) { all.inline = minInline })
	fabrictest.Run(t, small, "order/mixed", "tickets/slow receiver", "credit/refused", "rows/concurrent")
}
