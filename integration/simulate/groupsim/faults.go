package groupsim

import (
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric/sim"
)

// episodeLength is the time during which an episode's faults and requests begin.
const episodeLength = 5 * time.Second

// A fault is an active fault.
type fault struct {
	name    string
	lasting bool // it stays in place while checkMajoritiesCommit runs
	undo    func()
}

// A faultKind injects a fault at host a, and at host b if it needs two. It returns a function that
// ends the fault.
type faultKind struct {
	name    string
	canLast bool
	inject  func(c *cluster, a, b *host) (undo func())
}

var faultKinds = []faultKind{
	{name: "crash", canLast: true, inject: func(_ *cluster, a, _ *host) func() { return a.kill(false) }},
	{name: "kill", canLast: true, inject: func(_ *cluster, a, _ *host) func() { return a.kill(true) }},
	{name: "crashes during writes", inject: func(_ *cluster, a, _ *host) func() { return increment(&a.writeCrashes) }},
	{name: "power loss", inject: func(c *cluster, _, _ *host) func() {
		return c.each(func(h *host) func() { return h.kill(false) })
	}},
	{name: "false exit", inject: func(_ *cluster, a, b *host) func() {
		a.after(0, func() { a.core.PeerExited(a.now(), b.id) })
		return func() {}
	}},
	{name: "pause", canLast: true, inject: func(_ *cluster, a, _ *host) func() { return a.pause() }},
	{name: "stall", inject: func(c *cluster, a, _ *host) func() {
		c.net.Stall(a.id)
		return func() { c.net.Unstall(a.id) }
	}},
	{name: "slow disk", inject: func(_ *cluster, a, _ *host) func() { return increment(&a.slowDisks) }},
	{
		name:    "overloaded disk",
		canLast: true,
		inject:  func(_ *cluster, a, _ *host) func() { return increment(&a.overloadedDisks) },
	},
	{name: "overloaded disks everywhere", canLast: true, inject: func(c *cluster, _, _ *host) func() {
		return c.each(func(h *host) func() { return increment(&h.overloadedDisks) })
	}},
	{name: "stalled disk", inject: func(_ *cluster, a, _ *host) func() { return increment(&a.stalledDisks) }},
	{name: "frame loss", inject: func(_ *cluster, a, _ *host) func() { return increment(&a.frameLosses) }},
	{name: "frame loss everywhere", inject: func(c *cluster, _, _ *host) func() {
		return c.each(func(h *host) func() { return increment(&h.frameLosses) })
	}},
	{name: "one-way cut", canLast: true, inject: func(c *cluster, a, b *host) func() {
		return c.cut(func(from, to *host) bool { return from == a && to == b })
	}},
	{name: "two-way cut", canLast: true, inject: func(c *cluster, a, b *host) func() {
		return c.cut(func(from, to *host) bool { return (from == a && to == b) || (from == b && to == a) })
	}},
	{name: "deaf host", canLast: true, inject: func(c *cluster, a, _ *host) func() {
		return c.cut(func(_, to *host) bool { return to == a })
	}},
	{name: "mute host", canLast: true, inject: func(c *cluster, a, _ *host) func() {
		return c.cut(func(from, _ *host) bool { return from == a })
	}},
	{name: "partition", canLast: true, inject: func(c *cluster, a, b *host) func() {
		return c.cut(func(from, to *host) bool { return (from == a || from == b) != (to == a || to == b) })
	}},
	{name: "hub", canLast: true, inject: func(c *cluster, a, _ *host) func() {
		return c.cut(func(from, to *host) bool { return from != a && to != a })
	}},
	{name: "random cuts", canLast: true, inject: func(c *cluster, _, _ *host) func() {
		return c.cut(func(_, _ *host) bool { return c.chance(0.2) })
	}},
	{name: "packet loss", inject: degrade(func(c *cluster, f *sim.Faults) { f.Loss = 0.05 + c.rng.Float64()/2 })},
	{name: "duplication", inject: degrade(func(_ *cluster, f *sim.Faults) { f.Duplicate = 0.3 })},
	{name: "corruption", inject: degrade(func(_ *cluster, f *sim.Faults) { f.Corrupt = 0.2 })},
	{name: "reordering", inject: degrade(func(c *cluster, f *sim.Faults) {
		f.Reorder = 0.3
		f.ReorderBy = c.between(time.Millisecond, 200*time.Millisecond)
	})},
	{name: "delay", inject: degrade(func(c *cluster, f *sim.Faults) {
		f.Delay = c.between(5*time.Millisecond, 300*time.Millisecond)
		f.Jitter = f.Delay / 4
	})},
}

// injectFaults runs one episode of faults, requests and moves. When it returns, only lasting faults
// are still active.
func (c *cluster) injectFaults() {
	c.trace(nil, "faults begin")
	kinds := faultKinds
	if c.cfg.faults != nil {
		kinds = c.cfg.faults
	}

	for range 3 + c.rng.IntN(10) {
		kind := pick(c, kinds...)
		order := c.rng.Perm(numHosts)
		a := c.hosts[order[0]]
		b := c.hosts[order[1]]
		length := c.between(0, pick(c, 20*time.Millisecond, 500*time.Millisecond, 4*time.Second))
		f := &fault{
			name:    fmt.Sprintf("%s (hosts %v, %v)", kind.name, a.id, b.id),
			lasting: kind.canLast && c.chance(0.35),
		}

		c.net.After(c.between(0, episodeLength), func() {
			c.trace(nil, "fault: %s", f.name)
			c.count("fault: " + kind.name)
			f.undo = kind.inject(c, a, b)
			c.active = append(c.active, f)
			if !f.lasting {
				c.net.After(length, func() { c.endFaults(func(other *fault) bool { return other == f }) })
			}
		})
	}

	c.scheduleClients(episodeLength)
	c.scheduleMoves(episodeLength)
	c.net.Advance(episodeLength)

	c.endFaults(func(f *fault) bool { return !f.lasting })
	c.net.Advance(maxRestartDelay)
}

// endFaults ends the selected active faults.
func (c *cluster) endFaults(selected func(*fault) bool) {
	c.active = slices.DeleteFunc(c.active, func(f *fault) bool {
		if !selected(f) {
			return false
		}
		c.trace(nil, "end of %s", f.name)
		f.undo()
		return true
	})
}

// kill crashes the host. Faults may overlap, so it restarts only when the last of them is undone.
func (h *host) kill(noticed bool) (undo func()) {
	h.kills++
	if h.kills == 1 {
		h.crash(noticed)
	}

	return func() {
		h.kills--
		if h.kills == 0 {
			h.start()

			// A replica that has lost its commit index must not answer reads from it.
			for _, g := range h.c.groups {
				if r := g.replicas[h.id]; r != nil && h.c.chance(0.2) {
					h.c.read(r, requestTimeout)
				}
			}
		}
	}
}

func (h *host) pause() (undo func()) {
	h.pauses++
	h.c.net.Pause(h.id)

	return func() {
		h.pauses--
		if h.pauses == 0 {
			h.c.net.Resume(h.id)
		}
	}
}

// cut cuts the selected directions of links.
func (c *cluster) cut(selected func(from, to *host) bool) (undo func()) {
	return c.each(func(from *host) func() {
		return c.each(func(to *host) func() {
			if from == to || !selected(from, to) {
				return func() {}
			}

			c.net.Cut(from.id, to.id)
			c.cuts[from.id][to.id]++
			return func() {
				c.net.Restore(from.id, to.id)
				c.cuts[from.id][to.id]--
			}
		})
	})
}

// degrade returns a fault that changes the packet faults of all links of one host.
func degrade(change func(*cluster, *sim.Faults)) func(c *cluster, a, b *host) func() {
	return func(c *cluster, a, _ *host) func() {
		set := func(f sim.Faults) {
			for _, peer := range c.hosts {
				if peer != a {
					a.must(c.net.SetLink(a.id, peer.id, f))
					a.must(c.net.SetLink(peer.id, a.id, f))
				}
			}
		}

		f := c.link
		change(c, &f)
		set(f)
		return func() { set(c.link) }
	}
}

// each injects a fault at every host.
func (c *cluster) each(inject func(*host) func()) (undo func()) {
	var undos []func()
	for _, h := range c.hosts {
		undos = append(undos, inject(h))
	}

	return func() {
		for _, undo := range undos {
			undo()
		}
	}
}

func increment(n *int) (undo func()) {
	*n++
	return func() { *n-- }
}
