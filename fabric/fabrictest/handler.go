package fabrictest

import (
	"errors"
	"slices"
	"time"

	"go.uber.org/goleak"

	"github.com/raftdv/dv/fabric"
)

var handlerCases = []testCase{
	{
		name:     "handler/reenters",
		contract: "D3: a handler may call Send and Publish",
		fn:       handlerReenters,
	},
	{
		name:     "handler/serial",
		contract: "calls of Deliver, Gap, Row and Link for one peer are never concurrent",
		opt:      Options{IdleTimeout: shortTimeouts.IdleTimeout},
		fn:       handlerSerial,
	},
}

func handlerReenters(e *env) {
	// Every member answers each batch with a frame and a row, until its rounds are used up.
	const rounds = 100
	for i, id := range e.ids {
		strand := 10 * (i + 1)
		left := rounds
		version := uint64(0)
		e.onDeliver(id, func(from fabric.MemberID, _ []fabric.Frame) {
			e.mu.Lock()
			left--
			version++
			more := left > 0
			v := version
			e.mu.Unlock()
			if !more {
				return
			}

			// Calls for different peers may be concurrent. Each peer therefore has a strand of its own,
			// and a row may be overtaken by a later version.
			e.send(id, msg{
				to:     one(from),
				lane:   fabric.LaneControl,
				size:   64,
				prefix: noPrefix,
				strand: strand + e.rank(from),
			})
			err := e.publish(id, v, one(from))
			if err != nil && !errors.Is(err, fabric.ErrStaleRow) && !errors.Is(err, fabric.ErrClosed) {
				e.violate("D3: Publish in Deliver: %v", err)
			}
		})
	}

	for _, id := range e.ids {
		e.push(id, msg{to: e.others(id), lane: fabric.LaneControl, size: 64, prefix: noPrefix, strand: 1000})
	}
	e.mustEventually("D3: frames sent from Deliver arrive", e.f.Timeout, func() bool {
		return e.count(func(_ *sentFrame, d *destination) bool { return d.delivered }) >= rounds
	})

	e.sendFromResolve()
}

// sendFromResolve sends each frame from within Resolve, as a sliding-window sender would.
func (e *env) sendFromResolve() {
	a, b := e.pair()
	m := e.member(a)
	left := 60

	e.mu.Lock()
	m.onResolve = func(settled []fabric.Resolution) {
		e.mu.Lock()
		left -= len(settled)
		more := left > 0
		e.mu.Unlock()
		if more {
			e.send(a, msg{to: one(b), lane: fabric.LaneBulk, size: 64, prefix: noPrefix, strand: unordered})
		}
	}
	e.mu.Unlock()

	e.push(a, msg{to: one(b), lane: fabric.LaneBulk, size: 64, prefix: noPrefix, strand: unordered})
	e.mustEventually("D3: frames sent from Resolve are resolved", e.f.Timeout, func() bool {
		e.mu.Lock()
		defer e.mu.Unlock()
		return left <= 0
	})

	e.mu.Lock()
	m.onResolve = nil
	e.mu.Unlock()
}

func (e *env) rank(id fabric.MemberID) int {
	return slices.Index(e.ids, id)
}

func handlerSerial(e *env) {
	for _, id := range e.ids {
		e.slowHandler(id, 50*time.Microsecond)
	}

	// Two goroutines per member provoke calls of Deliver and Row at the same time.
	e.each(len(e.ids)*2, func(i int) {
		from := e.ids[i/2]
		for n := range uint64(60) {
			e.publish(from, 2*n+uint64(i%2)+1, e.others(from)) // some versions are stale, so errors are ignored

			m := msg{to: e.others(from), lane: fabric.Lane(n % fabric.Lanes), size: 700, prefix: noPrefix, strand: i}
			if sent := e.offer(from, m); sent == nil {
				return
			}
		}
	})
	e.resolveAll()

	e.kill(e.ids[2]) // also exercise Link calls
	e.awaitLinkDown(e.ids[0], e.ids[2])
}

// awaitLinkDown waits until member id reports its link to peer as down.
func (e *env) awaitLinkDown(id, peer fabric.MemberID) {
	e.tb.Helper()
	e.mustEventually("P4: peers report the link as down", e.f.Timeout, func() bool { return !e.linkOf(id, peer).Up })
}

var memberCases = []testCase{
	{
		name:     "member/kill",
		contract: "Link reports when a peer becomes reachable, and when and why it becomes unreachable",
		opt:      shortTimeouts,
		fn:       memberKilled,
	},
	{
		name:     "member/others unaffected",
		contract: "F3: the death of one member neither delays nor loses frames between the others",
		fn:       memberUnaffected,
	},
	{
		name:     "member/sender restarts",
		contract: "D4: incarnations increase with each start, and frames of an earlier incarnation are dropped",
		opt:      shortTimeouts,
		fn:       memberSenderRestarts,
	},
	{
		name: "member/receiver restarts",
		contract: "F1: frames are delivered at most once across a receiver restart, " +
			"which resets link sequence numbers to 1",
		opt: shortTimeouts,
		fn:  memberReceiverRestarts,
	},
	{
		name:     "member/closed and restarted",
		contract: "D4: a member's incarnation increases with each start",
		opt:      shortTimeouts,
		fn:       memberClosedRestarts,
	},
}

func memberKilled(e *env) {
	a, b, c := e.trio()
	e.kill(c)
	for _, id := range []fabric.MemberID{a, b} {
		e.awaitLinkDown(id, c)

		// With these short timeouts, a stall can take down a healthy link too.
		survivor := e.others(c)[1-e.rank(id)]
		if !e.f.TolerateStalls && !e.linkOf(id, survivor).Up {
			e.violate("P4: killing %s took down the link between two other members", c)
		}
	}

	e.push(a, msg{to: one(b), lane: fabric.LaneAppend, size: 10, prefix: noPrefix})
}

// memberUnaffected waits for no timeout, so its checks hold even if the process stalls.
func memberUnaffected(e *env) {
	a, b, c := e.trio()
	e.kill(c)
	for range 40 {
		e.send(a, msg{to: []fabric.MemberID{c, b}, lane: fabric.LaneAppend, size: 100, prefix: noPrefix})
	}

	e.mustEventually("F3: all frames to the surviving member are acked", e.f.Timeout, func() bool {
		return e.count(func(_ *sentFrame, d *destination) bool { return d.to == b && d.state != acked }) == 0
	})
	if !e.linkOf(a, b).Up || !e.linkOf(b, a).Up {
		e.violate("P4: killing %s took down the link between two other members", c)
	}

	e.awaitAckedDelivered()
	e.closePort(a) // This resolves the frames to the dead member.
}

func memberSenderRestarts(e *env) {
	a, b := e.pair()
	if !e.virtual() {
		e.slowHandler(b, 300*time.Microsecond) // build up a backlog
	}

	for range 3 {
		for n := range 40 {
			e.send(a, msg{to: e.others(a), lane: fabric.Lane(n % fabric.Lanes), size: 1000, prefix: noPrefix})
		}

		e.kill(a)
		e.restart(a)
		e.awaitRestart(a)

		for _, lane := range allLanes {
			e.checkAccounted(a, b, lane)
			e.checkAccounted(b, a, lane)
		}
	}
}

// awaitRestart waits until all other members report a link to the new incarnation of id.
func (e *env) awaitRestart(id fabric.MemberID) {
	e.tb.Helper()
	e.awaitLinks()
	e.mustEventually("D4: peers report the new incarnation", e.f.Timeout, func() bool {
		for _, p := range e.others(id) {
			// A port that does not know the incarnations of its peers reports 0.
			l := e.linkOf(p, id)
			current := l.Incarnation == 0 || l.Incarnation == e.member(id).incarnation()
			if !l.Up || !current {
				return false
			}
		}
		return true
	})
}

func memberReceiverRestarts(e *env) {
	a, b := e.pair()
	for range 3 {
		e.cut(b, a) // frames still arrive, but their acks do not
		for n := range 40 {
			e.send(a, msg{to: one(b), lane: fabric.Lane(n % fabric.Lanes), size: 1000, prefix: noPrefix})
		}
		e.elapse(5 * time.Millisecond)

		// The sender still has those frames, and must not deliver them again to the next incarnation.
		e.kill(b)
		e.restoreLinks()
		for n := range 10 {
			e.send(a, msg{to: one(b), lane: fabric.Lane(n % fabric.Lanes), size: 1000, prefix: noPrefix})
		}

		e.restart(b)
		for n := range 10 {
			e.send(a, msg{to: one(b), lane: fabric.Lane(n % fabric.Lanes), size: 1000, prefix: noPrefix})
		}
		e.awaitRestart(b)

		e.resolveAll()
		for _, lane := range allLanes {
			e.push(a, msg{to: one(b), lane: lane, size: 9, prefix: noPrefix})
			e.push(b, msg{to: one(a), lane: lane, size: 9, prefix: noPrefix})
		}
		e.resolveAll()
	}
}

func memberClosedRestarts(e *env) {
	a, b := e.pair()
	e.push(a, msg{to: one(b), lane: fabric.LaneAppend, size: 10, prefix: noPrefix})
	e.closePort(a)
	for _, id := range e.others(a) {
		e.awaitLinkDown(id, a)
	}

	e.restart(a)
	e.awaitRestart(a)
	e.checkAccounted(a, b, fabric.LaneAppend)
	e.checkAccounted(b, a, fabric.LaneAppend)
}

// closeLeaks checks that closed ports leave no goroutines running. It creates a second cluster,
// because the one in e was running before the goroutine snapshot.
func closeLeaks(e *env) {
	if e.virtual() {
		return // ports in virtual time start no goroutines
	}

	before := goleak.IgnoreCurrent()
	inner := newEnv(e.tb, e.f, &testCase{opt: e.opt, members: len(e.ids)})
	for range 20 {
		inner.push(inner.ids[0], msg{
			to:     inner.others(inner.ids[0]),
			lane:   fabric.LaneAppend,
			size:   500,
			prefix: noPrefix,
		})
	}
	inner.closePort(inner.ids[1])
	inner.finish()

	var err error
	e.eventually(e.f.Timeout, func() bool {
		err = goleak.Find(before)
		return err == nil
	})
	if err != nil {
		e.violate("Close leaked goroutines: %v", err)
	}
}
