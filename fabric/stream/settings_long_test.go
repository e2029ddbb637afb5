//go:build long

package stream

import (
	"sync/atomic"
	"testing"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/fabrictest"
)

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
