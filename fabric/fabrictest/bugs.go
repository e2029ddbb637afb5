package fabrictest

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

// buggyHandler stands between the port and the suite's handler, and does what the port
// would do if it had the bug.
type buggyHandler struct {
	fabric.Handler
	name     string
	mu       sync.Mutex
	n        int
	firstRow fabric.Row
}

// triggers reports whether the bug shows in this call: in one of seven.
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
	case b.triggers("a slot is taken twice"):
		b.Handler.Deliver(from, frames[:1])
	case b.triggers("slots change places") && len(frames) > 1:
		frames[0], frames[1] = frames[1], frames[0]
	case b.triggers("stale bytes"):
		for i := range frames {
			if n := len(frames[i].Body); n > 0 {
				frames[i].Body[n-1] ^= 1
			}
		}
	case b.triggers("the patch of another"):
		frames[0].Patch = nil
	case b.triggers("Row runs beside Deliver"):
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
	if b.triggers("an old row is read again") && b.firstRow.Version > 0 {
		row = b.firstRow
	}
	if b.firstRow.Version == 0 {
		b.firstRow = row
		b.firstRow.Sections = append([]byte(nil), row.Sections...)
	}
	b.Handler.Row(from, row)
}

func (b *buggyHandler) Resolve(settled []fabric.Resolution) {
	switch b.name { // in each call: all tickets may be settled in one or two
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
	if b.name == "a closed socket is not noticed" && !s.Up {
		return
	}
	b.Handler.Link(peer, s)
}

// RunInjectedBugs gives the ports of f a bug at a time, and fails if the suite as it runs there does not see it.
func RunInjectedBugs(t *testing.T, f Factory) {
	f.Slack, f.Timeout = time.Second, 5*time.Second // waited for in vain
	for _, p := range []struct{ bug, name, want string }{
		{"acked and dropped", "order/mixed", "F1"},
		{"a slot is taken twice", "order/mixed", "twice"},
		{"slots change places", "order/mixed", "F1"},
		{"stale bytes", "order/sizes", "not what was sent"},
		{"the patch of another", "order/mixed", "P6"},
		{"Row runs beside Deliver", "handler/serial", "same time"},
		{"gaps are not reported", "order/void", "F1"},
		{"an old row is read again", "order/mixed", "only rise"},
		{"a ticket is forgotten", "tickets/zero", "not resolved"},
		{"a ticket resolves twice", "order/mixed", "after it was settled"},
		{"tickets do not time out", "tickets/stuck receiver", "not resolved"},
		{"a closed socket is not noticed", "member/kill", "told that the link is down"},
	} {
		t.Run(p.bug, func(t *testing.T) {
			t.Parallel()
			for _, v := range Violations(t, f.withBug(p.bug), p.name) {
				if strings.Contains(v.Message, p.want) {
					t.Logf("found: %s", v.Message)
					return
				}
			}
			t.Errorf("%s does not find it", p.name)
		})
	}
}

// withBug gives all ports of f a bug.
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
