package simulate

import (
	"slices"
	"time"

	"github.com/raftdv/dv/fabric/sim"
)

// This file implements link faults: packet loss, delay, reordering, duplication and corruption.

// A linkFault is an active link fault. Several may be active at once.
type linkFault struct {
	of    *member // member whose links are affected; nil for all links
	alter func(f *sim.Faults)
}

// relink applies the active faults to all links.
func (c *cluster) relink() {
	for _, a := range c.members {
		for _, b := range c.members {
			if a == b || a.node == nil || b.node == nil {
				continue
			}

			f := c.baseOf(a, b)
			for _, w := range c.linkFaults {
				if w.of == nil || w.of == a || w.of == b {
					w.alter(&f)
				}
			}

			if err := c.setLink(a, b, f); err != nil {
				c.fail("exercised", "%v", err)
			}
		}
	}
}

// baseOf returns the fault-free behavior of the link between a and b. In some seeds each pair has
// its own wide-area delay.
func (c *cluster) baseOf(a, b *member) sim.Faults {
	f := c.base
	if h := c.cfg.hooks.delay; h != nil {
		f.Delay = h(a, b)
		f.Jitter = f.Delay / 16
	} else if c.wideArea {
		// The stream depends only on the pair, so every call and both directions get the same delay.
		rng := stream(c.cfg.Seed, streamPairs+uint64(min(a.id, b.id))<<16+uint64(max(a.id, b.id)))
		f.Delay = 5*time.Millisecond + rand64(rng, 55*time.Millisecond)
		f.Jitter = f.Delay / 16
	}
	return f
}

// degradeLinks applies alter either to all links or to the links of one member.
func (s *injection) degradeLinks(alter func(f *sim.Faults)) func() {
	w := &linkFault{alter: alter}
	if s.rng.IntN(2) == 0 {
		w.of = s.leaderOr()
		if w.of == nil {
			return nil
		}
	}

	s.c.trace("%s begins", s.Kind)
	s.c.linkFaults = append(s.c.linkFaults, w)
	s.c.relink()

	return func() {
		s.c.linkFaults = slices.DeleteFunc(s.c.linkFaults, func(o *linkFault) bool { return o == w })
		s.c.relink()
	}
}

func loss(s *injection) func() {
	p := 0.05 + 0.5*s.rng.Float64()
	return s.degradeLinks(func(f *sim.Faults) { f.Loss = max(f.Loss, p) })
}

func delay(s *injection) func() {
	d := 5*time.Millisecond + rand64(s.rng, 300*time.Millisecond)
	return s.degradeLinks(func(f *sim.Faults) {
		f.Delay += d
		f.Jitter += d / 4
	})
}

// reorder delays a random fraction of the packets, so that later packets overtake them.
func reorder(s *injection) func() {
	p := 0.1 + 0.4*s.rng.Float64()
	by := time.Millisecond + rand64(s.rng, 200*time.Millisecond)
	return s.degradeLinks(func(f *sim.Faults) {
		f.Reorder = p
		f.ReorderBy = by
	})
}

func duplicate(s *injection) func() {
	p := 0.1 + 0.4*s.rng.Float64()
	return s.degradeLinks(func(f *sim.Faults) { f.Duplicate = p })
}

func corrupt(s *injection) func() {
	p := 0.02 + 0.2*s.rng.Float64()
	return s.degradeLinks(func(f *sim.Faults) { f.Corrupt = p })
}
