package fabrictest

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
)

var allLanes = []fabric.Lane{fabric.LaneControl, fabric.LaneAppend, fabric.LaneBulk}

var orderCases = []testCase{
	{
		name:     "order/sizes",
		contract: "F1: frames of every size arrive intact",
		fn:       orderSizes,
	},
	mixedCase,
	{
		name:     "order/concurrent senders",
		contract: "all methods may be called concurrently; F1: order is kept within a lane",
		fn:       orderConcurrent,
	},
	{
		name:     "order/fields",
		contract: "kind, class, stream sequence number and timestamp arrive unchanged",
		fn:       orderFields,
	},
	{
		name:     "order/lanes",
		contract: "lanes are priorities: a control frame overtakes a bulk backlog and has its own credit",
		fn:       orderLanes,
	},
	{
		name:     "order/void",
		contract: "a KindVoid frame is reported, in order, as a gap of one frame",
		fn:       orderVoid,
	},
}

var mixedCase = testCase{
	name:     "order/mixed",
	contract: "F1: for each sender, receiver and lane, frames arrive in order, intact and once; P4, P6",
	members:  4,
	// The timeout is long enough for a slow machine.
	opt: Options{TicketTimeout: time.Minute, QueueBytes: 1 << 20, MaxFrame: 100_000},
	fn:  orderMixed,
}

func orderSizes(e *env) {
	a, b := e.pair()
	largest := e.maxFrame()
	for _, lane := range allLanes {
		for _, size := range append([]int{largest - 1, largest}, edgeSizes...) {
			if size > largest {
				continue
			}

			e.push(a, msg{to: one(b), lane: lane, size: size, prefix: noPrefix})
			for _, prefix := range []int{0, 1, 6, 7, fabric.MaxPrefix} {
				if prefix+size <= largest {
					e.push(a, msg{to: one(b), lane: lane, size: size, prefix: prefix})
				}
			}
		}
		e.push(a, msg{to: one(b), lane: lane, size: largest - fabric.MaxPrefix, prefix: fabric.MaxPrefix})
	}

	e.resolveAll()
	e.awaitAckedDelivered() // acked frames occupy the receiver's flow-control window until they are delivered

	// An idle link must have enough credit for the largest frame.
	if !e.virtual() { // The last flow-control update may still be in flight.
		e.push(a, msg{to: one(b), lane: fabric.LaneBulk, size: largest, prefix: noPrefix})
		return
	}
	if _, err := e.send(a, msg{to: one(b), lane: fabric.LaneBulk, size: largest, prefix: noPrefix}); err != nil {
		e.violate("F3: an idle link refused a frame of Capabilities.MaxFrame bytes: %v", err)
	}
}

// edgeSizes lists body sizes from zero to 64 KiB, concentrated around the limits of datagrams and
// buffers.
var edgeSizes = []int{0, 1, 7, 8, 9, 31, 255, 256, 1023, 1199, 1200, 1201, 1399, 1447, 1472, 4096, 8191, 16384, 65535}

// orderMixed makes all members send random batches and publish rows, while one member at a time is
// occasionally blocked in Deliver.
func orderMixed(e *env) {
	rng := rand.New(rand.NewPCG(7, 7))
	version := make(map[fabric.MemberID]uint64)
	stalled := fabric.MemberID(0)
	resume := func() {
		if stalled != 0 {
			e.unstall(stalled)
			stalled = 0
		}
	}

	for range 150 {
		id := e.ids[rng.IntN(len(e.ids))]
		others := e.others(id)
		switch rng.IntN(20) {
		case 0:
			resume()
			e.resolveAll()
		case 1:
			resume()
			e.stall(id, others...)
			stalled = id
		case 2, 3, 4:
			version[id]++
			e.mustPublish(id, version[id], others[:rng.IntN(2)])
		default:
			batch := make([]msg, 1+rng.IntN(24))
			for i := range batch {
				batch[i] = randomMsg(rng, others, e.maxFrame())
			}
			e.send(id, batch...) // the handlers check that refused frames are not delivered
		}

		// While a member is stalled, the frames to it may stay pending.
		if stalled == 0 {
			e.drain(64)
		}
	}

	resume()
	for id, v := range version {
		e.awaitRow(id, v, e.others(id)...)
	}
}

func randomMsg(rng *rand.Rand, to []fabric.MemberID, largest int) msg {
	m := msg{
		lane:     fabric.Lane(rng.IntN(fabric.Lanes)),
		class:    fabric.Class(rng.IntN(int(fabric.ClassSafe) + 1)),
		size:     rng.IntN(300),
		prefix:   noPrefix,
		noTicket: rng.IntN(8) == 0,
	}

	largest -= fabric.MaxPrefix // Leave room for any prefix.
	switch rng.IntN(16) {
	case 0:
		m.size = rng.IntN(largest)
	case 1:
		m.size = min(largest, edgeSizes[rng.IntN(len(edgeSizes))])
	}

	if rng.IntN(3) == 0 {
		m.prefix = rng.IntN(64)
	}
	if rng.IntN(4) == 0 {
		m.stamp = fabric.Timestamp{Time: rng.Int64(), Logical: 7}
	}

	rng.Shuffle(len(to), func(i, j int) { to[i], to[j] = to[j], to[i] })
	m.to = append(m.to, to[:1+rng.IntN(len(to))]...)
	return m
}

// drain waits until at most n frames have not yet been reported as acked or lost.
func (e *env) drain(n int) {
	if !e.eventually(e.ticketTime(), func() bool { return e.count(e.pending) <= n }) {
		e.tb.Fatalf("%s: F2: %d tickets still pending after %v", e.f.Name, e.count(e.pending), e.ticketTime())
	}
}

func orderConcurrent(e *env) {
	a := e.ids[0]
	e.each(6, func(i int) {
		for n := range 120 {
			to := e.others(a)
			if n%3 > 0 {
				to = to[n%2 : n%2+1]
			}

			m := msg{to: to, lane: fabric.Lane(i % 2), size: n, prefix: noPrefix, strand: i}
			if sent := e.offer(a, m); sent == nil {
				return
			}
		}
	})
}

func orderFields(e *env) {
	a, b := e.pair()
	for _, kind := range []fabric.Kind{0, fabric.KindData, fabric.KindTrailer} {
		for class := fabric.ClassUnordered; class <= fabric.ClassSafe; class++ {
			for _, stamp := range []fabric.Timestamp{{}, {Time: 1}, {Logical: 1}, {Time: -5, Logical: 1<<32 - 1}} {
				e.push(a, msg{
					to:     one(b),
					lane:   fabric.Lane(class) % fabric.Lanes,
					kind:   kind,
					class:  class,
					stamp:  stamp,
					size:   100,
					prefix: 5,
				})
			}
		}
	}
}

// A frame that is still in a socket buffer cannot overtake others, and a busy machine may pause
// between any two datagrams. orderLanes therefore keeps the receiver blocked until the receiving
// port has read everything that was sent. The port's statistics must confirm this readPolls times,
// and the wait is limited to readTime.
const (
	readTime  = 300 * time.Millisecond
	readPolls = 20
)

func orderLanes(e *env) {
	a, b := e.pair()
	e.stall(b, a)
	backlog := e.fill(a, b, fabric.LaneBulk, 1024)
	e.fill(a, b, fabric.LaneBulk, 1) // use up the remaining credit

	control, err := e.send(a, msg{to: one(b), lane: fabric.LaneControl, size: 32, prefix: noPrefix})
	if err != nil {
		e.violate("F3: each lane must have its own credit, but a control frame was refused behind a bulk backlog: %v",
			err)
	}
	appended, err := e.send(a, msg{to: one(b), lane: fabric.LaneAppend, size: 32, prefix: noPrefix})
	if err != nil {
		e.violate("F3: each lane must have its own credit, but an append frame was refused behind a bulk backlog: %v",
			err)
	}

	e.elapse(5 * time.Millisecond)
	if e.c.Arrived != nil {
		e.mustEventually("lanes: frames reach a blocked receiver", e.f.Timeout, func() bool {
			return e.c.Arrived(a, b)
		})
	}
	looks := 0
	e.eventually(readTime, func() bool {
		if e.hasRead(b, a) {
			looks++
		}
		return looks >= readPolls
	})

	e.unstall(b)
	e.resolveAll()
	e.awaitAckedDelivered()

	// Part of the backlog may have been too far ahead to be overtaken.
	for _, s := range []*sentFrame{control[0], appended[0]} {
		if e.stateOf(s, b) != acked {
			continue // the frame was lost, which checkLosses reports
		}
		if late := e.deliveredAfter(s, b, fabric.LaneBulk); late < backlog/4 {
			e.violate("lanes: a frame in lane %v overtook only %d of the %d bulk frames queued before it",
				s.lane, late, backlog)
		}
	}
}

// hasRead reports whether, according to the ports' statistics, member id has read everything that
// member from has sent to it.
func (e *env) hasRead(id, from fabric.MemberID) bool {
	return e.stats(id)[from].BytesReceived >= e.stats(from)[id].BytesSent
}

// fillSends is the number of Send calls over which env.fill spreads the frames that fill a queue.
// With one frame per call, the first frames would time out on a slow machine before the queue was
// full.
const fillSends = 16

// fill sends frames of the given size to a stalled receiver until Send refuses one. It returns the
// number of frames accepted.
func (e *env) fill(from, to fabric.MemberID, lane fabric.Lane, size int) (accepted int) {
	e.tb.Helper()
	weight := max(size, 16)              // see Options.QueueBytes
	bound := 2*e.opt.QueueBytes + weight // the sender and the receiver may each buffer QueueBytes
	frame := msg{to: one(to), lane: lane, size: size, prefix: noPrefix}
	batch := slices.Repeat([]msg{frame}, max(1, e.opt.QueueBytes/weight/fillSends))

	start := time.Now()
	for {
		var frames []*sentFrame
		var err error
		e.mustNotBlock("F3: Send never blocks", func() { frames, err = e.send(from, batch...) })
		for _, s := range frames {
			if e.stateOf(s, to) != refused {
				accepted++
			}
		}
		if err != nil {
			return accepted
		}

		// Expired frames make room for new ones, so the number accepted proves nothing by itself.
		if accepted*weight > bound && e.buffered(from, to, lane)*weight > bound {
			if e.f.TolerateStalls && time.Since(start) >= e.opt.TicketTimeout {
				return accepted // Frames may have expired whose loss has not been reported yet.
			}
			e.tb.Fatalf("%s: F3: %d frames of %d bytes were accepted for a stalled receiver, "+
				"want at most %d bytes buffered on each side",
				e.f.Name, accepted, size, e.opt.QueueBytes)
		}
	}
}

// buffered counts the frames that were accepted but have been neither delivered nor lost.
func (e *env) buffered(from, to fabric.MemberID, lane fabric.Lane) int {
	return e.count(func(s *sentFrame, d *destination) bool {
		held := !d.delivered && (d.state == offered || d.state == acked)
		return held && s.sentIn(from, lane) && d.to == to
	})
}

// deliveredAfter counts the frames of one lane that were delivered after s.
func (e *env) deliveredAfter(s *sentFrame, at fabric.MemberID, lane fabric.Lane) (n int) {
	e.mu.Lock()
	defer e.mu.Unlock()

	seen := false
	for _, id := range e.members[at].peer(s.from).order {
		if seen && e.frame(id).lane == lane {
			n++
		}
		seen = seen || id == s.id
	}
	return n
}

func orderVoid(e *env) {
	a, b := e.pair()
	for i := range 30 {
		kind := fabric.KindData
		if i%3 == 1 {
			kind = fabric.KindVoid
		}

		s := e.push(a, msg{to: one(b), lane: fabric.LaneAppend, kind: kind, size: 8, prefix: noPrefix})
		e.resolveAll()
		if got := e.stateOf(s, b); got != acked {
			e.violate("F2: frame %d of kind %d: state %d, want acked", i, kind, got)
		}
	}
	e.awaitAckedDelivered()

	e.mu.Lock()
	defer e.mu.Unlock()
	if n := e.members[b].peer(a).lanes[fabric.LaneAppend].gapped; n != 10 {
		e.violateLocked("F1: 10 KindVoid frames were reported as gaps of %d frames in total, want 10", n)
	}
}
