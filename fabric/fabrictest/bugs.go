package fabrictest

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

// buggyHandler wraps the suite's handler and distorts the calls to it, as a port with the named bug
// would.
type buggyHandler struct {
	fabric.Handler
	name     string
	mu       sync.Mutex
	n        int
	firstRow fabric.Row
}

// triggers reports whether the named bug is active and strikes in this call, which is one call in
// seven.
func (b *buggyHandler) triggers(name string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.name != name {
		return false
	}
	b.n++
	return b.n%7 == 3
}

func (b *buggyHandler) Deliver(from fabric.MemberID, frames []fabric.Frame) {
	switch {
	case b.triggers("acked and dropped"):
		return
	case b.triggers("frame is delivered twice"):
		b.Handler.Deliver(from, frames[:1])
	case b.triggers("frames are reordered") && len(frames) > 1:
		frames[0], frames[1] = frames[1], frames[0]
	case b.triggers("body is corrupted"):
		for i := range frames {
			if n := len(frames[i].Body); n > 0 {
				frames[i].Body[n-1] ^= 1
			}
		}
	case b.triggers("prefix is missing"):
		frames[0].Prefix = nil
	case b.triggers("Link runs concurrently with Deliver"):
		done := make(chan struct{})
		go func() {
			defer close(done)
			b.Handler.Link(from, fabric.LinkState{Up: true})
		}()
		b.Handler.Deliver(from, frames)
		<-done
		return
	}
	b.Handler.Deliver(from, frames)
}

func (b *buggyHandler) Gap(from fabric.MemberID, g fabric.Gap) {
	if b.name != "gaps are not reported" {
		b.Handler.Gap(from, g)
	}
}

func (b *buggyHandler) Row(from fabric.MemberID, row fabric.Row) {
	if b.triggers("old row is delivered again") && b.firstRow.Version > 0 {
		row = b.firstRow
	}
	if b.firstRow.Version == 0 {
		b.firstRow = row
		b.firstRow.Sections = append([]byte(nil), row.Sections...)
	}
	b.Handler.Row(from, row)
}

func (b *buggyHandler) Resolve(settled []fabric.Resolution) {
	// These bugs strike in every call instead of one in seven, because a test case may make only
	// one or two Resolve calls in total.
	switch b.name {
	case "a ticket is forgotten":
		return
	case "a ticket resolves twice":
		b.Handler.Resolve(settled)
	}
	if b.name == "tickets do not time out" && settled[0].Err != nil {
		return
	}
	b.Handler.Resolve(settled)
}

func (b *buggyHandler) Link(peer fabric.MemberID, s fabric.LinkState) {
	if b.name == "link failure is not reported" && !s.Up {
		return
	}
	b.Handler.Link(peer, s)
}

// RunInjectedBugs is a negative control for [Run]. It injects one bug at a time between the ports
// of f and their handlers, and fails the test if the suite does not detect the bug.
func RunInjectedBugs(t *testing.T, f Factory) {
	f.Slack, f.Timeout = time.Second, 5*time.Second // short, because these waits are expected to time out
	for _, p := range []struct{ bug, name, want string }{
		{"acked and dropped", "order/mixed", "F1"},
		{"frame is delivered twice", "order/mixed", "twice"},
		{"frames are reordered", "order/mixed", "F1"},
		{"body is corrupted", "order/sizes", "not what was sent"},
		{"prefix is missing", "order/mixed", "P6"},
		{"Link runs concurrently with Deliver", "handler/serial", "same time"},
		{"gaps are not reported", "order/void", "F1"},
		{"old row is delivered again", "order/mixed", "must increase"},
		{"a ticket is forgotten", "tickets/zero", "not resolved"},
		{"a ticket resolves twice", "order/mixed", "after it was already resolved"},
		{"tickets do not time out", "tickets/stuck receiver", "not resolved"},
		{"link failure is not reported", "member/kill", "report the link as down"},
	} {
		f.subtest(t, p.bug, func(t *testing.T) {
			if !f.Synctest {
				t.Parallel() // Many of the cases wait for a timeout.
			}
			violations := Violations(t, f.withBug(p.bug), p.name)
			for _, v := range violations {
				if strings.Contains(v.Message, p.want) {
					t.Logf("detected: %s", v.Message)
					return
				}
			}
			t.Errorf("case %s did not detect the injected bug; it reported %v", p.name, violations)
		})
	}
}

// withBug returns a factory whose ports appear to have the named bug.
func (f Factory) withBug(name string) Factory {
	good := f.New
	f.New = func(tb testing.TB, members []fabric.MemberID, handlers map[fabric.MemberID]fabric.Handler, opt Options) *Cluster {
		bad := map[fabric.MemberID]fabric.Handler{}
		for id, h := range handlers {
			bad[id] = &buggyHandler{Handler: h, name: name}
		}
		c := good(tb, members, bad, opt)
		restart := c.Restart
		c.Restart = func(id fabric.MemberID, h fabric.Handler) { restart(id, &buggyHandler{Handler: h, name: name}) }
		return c
	}
	return f
}
