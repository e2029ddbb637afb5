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
	case "tickets do not time out":
		if settled[0].Err != nil {
			return
		}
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
	// These are short, because the waits are expected to time out.
	f.Slack = time.Second
	f.Timeout = 5 * time.Second

	bugs := []struct {
		bug  string
		name string // the case that must detect the bug
		want string // part of the violation that it must report
	}{
		{bug: "acked and dropped", name: "order/mixed", want: "F1"},
		{bug: "frame is delivered twice", name: "order/mixed", want: "twice"},
		{bug: "frames are reordered", name: "order/mixed", want: "F1"},
		{bug: "body is corrupted", name: "order/sizes", want: "not what was sent"},
		{bug: "prefix is missing", name: "order/mixed", want: "P6"},
		{bug: "Link runs concurrently with Deliver", name: "handler/serial", want: "same time"},
		{bug: "gaps are not reported", name: "order/void", want: "F1"},
		{bug: "old row is delivered again", name: "order/mixed", want: "must increase"},
		{bug: "a ticket is forgotten", name: "tickets/zero", want: "not resolved"},
		{bug: "a ticket resolves twice", name: "order/mixed", want: "after it was already resolved"},
		{bug: "tickets do not time out", name: "tickets/stuck receiver", want: "not resolved"},
		{bug: "link failure is not reported", name: "member/kill", want: "report the link as down"},
	}
	for _, p := range bugs {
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
	f.New = func(
		tb testing.TB, members []fabric.MemberID, handlers map[fabric.MemberID]fabric.Handler, opt Options,
	) *Cluster {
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
