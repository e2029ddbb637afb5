package stream

import (
	"sync/atomic"
	"testing"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/fabrictest"
)

// setup is a combination of settings that must not affect delivery.
type setup struct {
	name   string
	net    network
	window int // Queue.Window of each lane, or 0 for the default
}

func setups() []setup {
	var all []setup
	for _, n := range []network{
		{name: "tcp", family: "tcp"}, {name: "unix", family: "unix"}, {name: "tls", family: "tcp", tls: true}, {name: "relayed", family: "tcp", relayed: true},
	} {
		for _, writer := range []bool{false, true} {
			for _, flip := range []bool{false, true} {
				w := setup{name: n.name, net: n}
				w.net.writer, w.net.flip = writer, flip
				if writer {
					w.name += ", written by the connection"
				}
				if n.tls == flip {
					w.name += ", checksums"
				}
				all = append(all, w)
			}
		}
	}
	narrow := all[0]
	narrow.name, narrow.window = narrow.name+", narrow windows", 8<<10
	return append(all, narrow)
}

// setupFactory creates clusters with the given setup. look inspects each cluster before it is
// closed.
func setupFactory(w setup, wrap func(fabric.Handler) fabric.Handler, look func(*world)) fabrictest.Factory {
	return fabrictest.Factory{
		Name: w.name,
		New: func(tb testing.TB, ids []fabric.MemberID, handlers map[fabric.MemberID]fabric.Handler, opt fabrictest.Options) *fabrictest.Cluster {
			cfg := configFor(opt)
			cfg.KeepAlive, cfg.IdleTimeout = 0, opt.TicketTimeout // Tolerate stalls of the test machine.
			for l := range cfg.Queues {
				cfg.Queues[l].Window = w.window
			}
			for id, h := range handlers {
				if wrap != nil {
					handlers[id] = wrap(h)
				}
			}
			world := newWorld(tb, w.net, cfg, ids, handlers)
			return &fabrictest.Cluster{
				Port: func(id fabric.MemberID) fabric.Port { return world.port(id) },
				Close: func() {
					if look != nil {
						look(world)
					}
					world.close()
				},
			}
		},
	}
}

// Delivery must be correct with and without checksums, and whether the caller of Send or the writer
// goroutine writes to the socket.
func TestConnectionSettingsDoNotAffectDelivery(t *testing.T) {
	for _, w := range setups() {
		t.Run(w.name, func(t *testing.T) {
			for _, v := range fabrictest.MixedLoadViolations(t, setupFactory(w, nil, func(world *world) { checkSetup(t, w, world) })) {
				t.Error(v.Message)
			}
		})
	}
}

// checkSetup verifies that the connections really use the requested settings.
func checkSetup(t *testing.T, w setup, world *world) {
	inline := !w.net.writer && !w.net.tls
	for _, id := range world.ids {
		for _, q := range *world.port(id).peers.Load() {
			c := q.send.Load()
			if c == nil {
				t.Errorf("%s has no connection to %s at the end of the test", id, q.id)
				continue
			}
			if (c.raw != nil) != inline {
				t.Errorf("%s to %s: inline writes %v, want %v", id, q.id, c.raw != nil, inline)
			}
			if has := c.header.Has&fabric.HasCRC != 0; has != (w.net.tls == w.net.flip) {
				t.Errorf("%s to %s: checksums enabled = %v, want the opposite", id, q.id, has)
			}
		}
	}
}

// This is the negative control of TestConnectionSettingsDoNotAffectDelivery. It corrupts delivered frames and
// expects the delivery check to notice.
func TestDeliveryCheckDetectsCorruptedFrames(t *testing.T) {
	plain := setup{name: "tcp", net: network{family: "tcp"}}
	for what, bug := range map[string]func(frames []fabric.Frame) ([]fabric.Frame, bool){
		"two frames are swapped": func(f []fabric.Frame) ([]fabric.Frame, bool) {
			if len(f) < 2 || f[0].Lane != f[1].Lane {
				return f, false
			}
			f[0], f[1] = f[1], f[0]
			return f, true
		},
		"a fragment's last byte is wrong": func(f []fabric.Frame) ([]fabric.Frame, bool) {
			for i := range f {
				if len(f[i].Body) > fragmentLen {
					f[i].Body[fragmentLen-1] ^= 0x80
					return f, true
				}
			}
			return f, false
		},
	} {
		t.Run(what, func(t *testing.T) {
			var struck atomic.Bool
			wrap := func(h fabric.Handler) fabric.Handler { return &bugInjector{Handler: h, struck: &struck, bug: bug} }
			found := fabrictest.MixedLoadViolations(t, setupFactory(plain, wrap, nil))
			if !struck.Load() {
				t.Fatal("test is ineffective: the bug was never injected")
			}
			if len(found) == 0 {
				t.Error("the injected bug was not detected")
			}
		})
	}
}

// bugInjector wraps a handler and corrupts one batch of frames.
type bugInjector struct {
	fabric.Handler
	struck *atomic.Bool
	bug    func(frames []fabric.Frame) ([]fabric.Frame, bool)
}

func (p *bugInjector) Deliver(from fabric.MemberID, frames []fabric.Frame) {
	if !p.struck.Load() {
		broken, done := p.bug(frames)
		if frames = broken; done {
			p.struck.Store(true)
		}
	}
	p.Handler.Deliver(from, frames)
}
