//go:build long

package udp

import (
	"slices"
	"sync"
	"testing"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/fabrictest"
)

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
