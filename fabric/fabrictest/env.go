package fabrictest

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/poll"
)

// env holds the cluster of one test case and a record of every frame sent in it.
type env struct {
	tb             testing.TB
	f              *Factory
	opt            Options
	ids            []fabric.MemberID
	c              *Cluster
	faultsInjected bool // if true, frames may legitimately be lost

	closeOnce sync.Once

	mu           sync.Mutex
	done         bool
	failures     int
	members      map[fabric.MemberID]*member // latest incarnation of each member
	incarnations []*member
	sent         []*sentFrame // in order of ID (1, 2, 3, ...), which is sent as the stream sequence number
	cuts         [][2]fabric.MemberID
}

// maxFailures limits the number of failures reported per case.
const maxFailures = 20

func newEnv(tb testing.TB, f *Factory, c *testCase) *env {
	n := cmp.Or(c.members, 3)
	e := &env{
		tb:      tb,
		f:       f,
		opt:     c.options(f),
		ids:     memberIDs(n),
		members: make(map[fabric.MemberID]*member),
	}

	handlers := make(map[fabric.MemberID]fabric.Handler)
	for _, id := range e.ids {
		handlers[id] = e.join(id)
	}

	// Register the cleanup first, because the next two steps may abort the case.
	e.tb.Cleanup(e.close)
	e.c = f.New(tb, e.ids, handlers, e.opt)
	e.awaitLinks()
	return e
}

// join creates the handler for the next incarnation of a member.
func (e *env) join(id fabric.MemberID) *member {
	e.mu.Lock()
	defer e.mu.Unlock()

	m := &member{e: e, id: id, peers: make(map[fabric.MemberID]*peerView)}
	if old := e.members[id]; old != nil {
		m.gen = old.gen + 1
	}
	e.members[id] = m
	e.incarnations = append(e.incarnations, m)
	return m
}

func (e *env) member(id fabric.MemberID) *member {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.members[id]
}

func (e *env) port(id fabric.MemberID) fabric.Port { return e.c.Port(id) }

// pair returns the first two members.
func (e *env) pair() (a, b fabric.MemberID) { return e.ids[0], e.ids[1] }

// trio returns the first three members.
func (e *env) trio() (a, b, c fabric.MemberID) { return e.ids[0], e.ids[1], e.ids[2] }

// virtual reports whether the ports run in virtual time, which only the suite advances.
func (e *env) virtual() bool { return e.c.Advance != nil }

func (e *env) others(id fabric.MemberID) []fabric.MemberID {
	return slices.DeleteFunc(slices.Clone(e.ids), func(x fabric.MemberID) bool { return x == id })
}

// awaitLinks waits until the links between all running members have been reported as up.
func (e *env) awaitLinks() {
	e.mustEventually("P4: all links are reported as up", e.f.Timeout, func() bool {
		e.mu.Lock()
		defer e.mu.Unlock()

		for _, m := range e.members {
			for _, p := range e.ids {
				bothRun := !m.stopped && !e.members[p].stopped
				if p != m.id && bothRun && !m.peer(p).link.Up {
					return false
				}
			}
		}
		return true
	})
}

// violate reports a violation of the contract. It may be called from any goroutine.
func (e *env) violate(format string, args ...any) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.violateLocked(format, args...)
}

func (e *env) violateLocked(format string, args ...any) {
	e.failures++
	if e.done || e.failures > maxFailures {
		return
	}
	e.tb.Errorf("%s: %s", e.f.Name, fmt.Sprintf(format, args...))
}

// virtualStep is how far virtual time advances between two checks of a condition.
const virtualStep = 250 * time.Microsecond

// eventually runs the cluster until cond returns true or the timeout within expires. It reports
// whether cond became true.
func (e *env) eventually(within time.Duration, cond func() bool) bool {
	if e.c != nil && e.virtual() {
		for spent := time.Duration(0); !cond(); spent += virtualStep {
			if spent >= within {
				return false
			}
			e.c.Advance(virtualStep)
		}
		return true
	}
	return poll.Within(within, cond)
}

// mustEventually is like eventually, but stops the case with a failure on timeout.
func (e *env) mustEventually(what string, within time.Duration, cond func() bool) {
	e.tb.Helper()
	if !e.eventually(within, cond) {
		e.tb.Fatalf("%s: %s: condition not met within %v", e.f.Name, what, within)
	}
}

// elapse lets the cluster run for the duration d. Test cases use it to check that something does
// not happen.
func (e *env) elapse(d time.Duration) {
	e.eventually(d, func() bool { return false })
}

// mustNotBlock calls f and fails the case if f does not return within Factory.Timeout.
func (e *env) mustNotBlock(what string, f func()) {
	e.tb.Helper()
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()

	select {
	case <-done:
	case <-time.After(e.f.Timeout):
		e.tb.Fatalf("%s: %s: still blocked after %v", e.f.Name, what, e.f.Timeout)
	}
}

// each calls f for 0 through n-1. The calls are concurrent in real time and sequential in virtual
// time.
func (e *env) each(n int, f func(i int)) {
	if e.virtual() {
		for i := range n {
			f(i)
		}
		return
	}

	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() { f(i) })
	}
	wg.Wait()
}

// ticketTime returns how long the suite waits for a frame to be reported as acked or lost.
func (e *env) ticketTime() time.Duration {
	// The port may use a lower limit than the case asked for.
	t := e.opt.TicketTimeout
	for _, id := range e.ids {
		if !e.member(id).isStopped() {
			t = e.port(id).Capabilities().TicketTimeout
			break
		}
	}

	if !e.virtual() {
		t += e.f.Slack
	} else {
		t += t / 4 // allow for an ack in flight
	}
	return t
}

func (e *env) maxFrame() int { return e.port(e.ids[0]).Capabilities().MaxFrame }

// stall blocks a member's handler in Deliver until unstall is called. In real time, it returns once
// Deliver is blocked for each of the given peers.
func (e *env) stall(id fabric.MemberID, peers ...fabric.MemberID) {
	e.tb.Helper()
	m := e.member(id)
	if e.c.Stall != nil {
		e.c.Stall(id)
		m.stalled = true
		return
	}

	m.blockDeliver()
	for _, p := range peers {
		e.deliverOne(p, id)
	}
}

// deliverOne waits until a frame from one member is delivered to another whose Deliver blocks. It
// sends a frame, and replaces it whenever it is lost, as happens if a short ack timeout expires.
func (e *env) deliverOne(from, to fabric.MemberID) {
	e.tb.Helper()
	frame := msg{to: one(to), lane: fabric.LaneControl, size: 1}
	last := e.push(from, frame)

	e.mustEventually("D3: the receiver enters Deliver", e.f.Timeout, func() bool {
		if e.member(to).isBlockedOn(from) {
			return true
		}
		if state := e.stateOf(last, to); state == lost || state == refused {
			frames, _ := e.send(from, frame)
			last = frames[0]
		}
		return false
	})
}

func (e *env) unstall(id fabric.MemberID) {
	m := e.member(id)
	if e.c.Unstall != nil {
		if m.stalled && !m.isStopped() {
			m.stalled = false
			e.c.Unstall(id)
		}
		return
	}
	m.unblockDeliver()
}

func (e *env) cut(from, to fabric.MemberID) {
	e.faultsInjected = true
	e.cuts = append(e.cuts, [2]fabric.MemberID{from, to})
	e.c.Cut(from, to)
}

func (e *env) restoreLinks() {
	for _, c := range e.cuts {
		e.c.Restore(c[0], c[1])
	}
	e.cuts = nil
}

func (e *env) kill(id fabric.MemberID) {
	e.faultsInjected = true
	m := e.member(id)
	m.unblockDeliver() // a crash also ends any running handler call
	e.mu.Lock()
	m.crashed = true
	e.mu.Unlock()

	e.c.Kill(id)
	m.markStopped()
}

func (e *env) closePort(id fabric.MemberID) {
	e.tb.Helper()
	e.faultsInjected = true
	m := e.member(id)
	p := e.port(id)
	m.unblockDeliver()

	e.mustNotBlock("Close returns", func() {
		if err := p.Close(); err != nil {
			e.violate("Close of %s: %v", id, err)
		}
	})
	m.markStopped()
}

func (e *env) restart(id fabric.MemberID) {
	e.c.Restart(id, e.join(id))
}

// finish removes all faults, waits for outstanding frames, runs the final checks and closes the
// cluster. It skips the remaining checks after the first failure, because they would only report
// its consequences.
func (e *env) finish() {
	e.restoreLinks()
	for _, id := range e.ids {
		e.unstall(id)
	}

	for _, check := range []func(){e.resolveAll, e.awaitAckedDelivered, e.checkLosses, e.checkStats, e.checkFaultless} {
		if e.failed() {
			break
		}
		check()
	}
	e.close()
}

func (e *env) failed() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.failures > 0
}

// close shuts down the cluster. Violations that are reported afterward are ignored.
func (e *env) close() {
	e.closeOnce.Do(func() {
		// Close waits for running handler calls, so release them first.
		e.mu.Lock()
		for _, m := range e.incarnations {
			m.unblockDeliverLocked()
		}
		e.mu.Unlock()

		if e.c != nil && e.c.Close != nil {
			e.c.Close()
		}

		e.mu.Lock()
		e.done = true
		e.mu.Unlock()
	})
}

func one(id fabric.MemberID) []fabric.MemberID { return []fabric.MemberID{id} }
