package engine

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/network/reach"
)

// sizedAppend returns an append of term 3 to member 2 with the entry after index, which has the given size.
func sizedAppend(index uint64, size int) *raftpb.Message {
	m := appendOf(3, index, index+1)
	m.Entries[0].Data = make([]byte, size)
	return m
}

// answer passes member 2's response to an append of term 3 to the engine.
func (p *testEngine) answer(index uint64, reject bool) {
	m := message(raftpb.MsgAppResp, 2, 1, index)
	m.Term = new(uint64(3))
	m.Reject = new(reject)
	p.Receive(p.now(), 2, m)
}

// A hop is the port of an append and the index at which it begins.
type hop struct {
	port  int
	index uint64
}

// wantHops passes msgs to Send, and checks the frames of both Send and Next.
func (p *testEngine) wantHops(msgs []*raftpb.Message, want ...hop) []Frame {
	p.t.Helper()
	frames := append(p.Send(p.now(), msgs, nil), p.resent()...)

	var got []hop
	for _, f := range frames {
		got = append(got, hop{port: f.By, index: f.M.GetIndex()})
	}
	if !slices.Equal(got, want) {
		p.t.Fatalf("sent (port, index) %v, want %v", got, want)
	}
	return frames
}

func batch(msgs ...*raftpb.Message) []*raftpb.Message { return msgs }

// burst sends n appends of 1 MiB that follow index 10, and returns the frames for which the port has room.
func (p *testEngine) burst(n uint64) []Frame {
	var msgs []*raftpb.Message
	for i := range n {
		msgs = append(msgs, sizedAppend(10+i, 1<<20))
	}
	if frames := p.Send(p.now(), msgs, nil); len(frames) > 0 {
		p.t.Fatalf("%d large appends are encoded on raft's goroutine", len(frames))
	}
	return p.resent()
}

func TestAppendsChangeTheirPortWithoutOvertaking(t *testing.T) {
	e := newBulkEngine(t, 1, 2)
	e.wantHops(batch(sizedAppend(9, 100)), hop{udp, 9})
	e.answer(10, false)
	e.wantHops(batch(sizedAppend(10, 100)), hop{udp, 10})

	large := e.wantHops(batch(sizedAppend(11, bulkBytes)), hop{bulk, 10}, hop{bulk, 11})[1]
	e.Settled(e.now(), 2, large.Ticket, false)
	e.wantHops(batch(sizedAppend(12, 100)), hop{bulk, 12})

	// A steady load of small writes returns to the route.
	e.answer(12, false)
	e.wantHops(batch(sizedAppend(13, 100)), hop{udp, 12}, hop{udp, 13})
	e.wantHops(batch(sizedAppend(14, 100)), hop{udp, 14})
}

func TestManyMediumAppendsTakeTheBulkPort(t *testing.T) {
	const size = 64 << 10
	e := newBulkEngine(t, 1, 2)
	for i := range uint64(backlogBytes/size - 1) {
		e.wantHops(batch(sizedAppend(i, size)), hop{udp, i})
	}

	e.send(sizedAppend(backlogBytes/size-1, size))
	frames := e.resent()
	if len(frames) != backlogBytes/size || slices.ContainsFunc(frames, func(f Frame) bool { return f.By != bulk }) {
		t.Errorf("sent %d frames, want all %d appends on the bulk port", len(frames), backlogBytes/size)
	}
}

func TestLargeAppendsKeepARouteThatIsFasterThanTCP(t *testing.T) {
	e := newTestEngine(t, 1, func(c *Config) {
		c.BulkPort = bulk
		c.Ports[udp].Datagrams = false
	}, 2)
	e.BulkLink(e.now(), 2, true)
	e.wantHops(batch(sizedAppend(10, 1<<20)), hop{udp, 10})
}

func TestDistantFollowerKeepsDatagramsWithALargeBuffer(t *testing.T) {
	for _, c := range []struct {
		largeBuffer bool
		rtt         time.Duration
		want        int
	}{
		{largeBuffer: true, rtt: distantRTT, want: udp},
		{largeBuffer: true, rtt: distantRTT - ms, want: bulk},
		{largeBuffer: false, rtt: distantRTT, want: bulk},
	} {
		e := newBulkEngine(t, 1, 2)
		e.cfg.Ports[udp].LargeBuffer = c.largeBuffer
		e.Sample(e.now(), 2, udp, reach.Sample{RTT: c.rtt})
		e.wantHops(batch(sizedAppend(10, 1<<20)), hop{c.want, 10})

		// The queue that the appends cause does not move them.
		e.Sample(e.now(), 2, udp, reach.Sample{RTT: time.Second})
		e.wantHops(batch(sizedAppend(11, 1<<20)), hop{c.want, 11})
	}
}

func TestBacklogWaitsForRoomInThePort(t *testing.T) {
	e := newBulkEngine(t, 1, 2)
	frames := e.burst(20)
	if len(frames) != maxSentBytes>>20 {
		t.Fatalf("the port was given %d MiB, want %d", len(frames), maxSentBytes>>20)
	}

	// Raft sends an empty append for each heartbeat.
	for range 100 {
		e.wantHops(batch(appendOf(3, 30, 30)))
	}
	if n := len(e.flow.byPeer.of(2).backlog.waiting); n != 20-len(frames)+1 {
		t.Errorf("%d appends wait, want the large ones and one more", n)
	}

	e.Settled(e.now(), 2, frames[0].Ticket, false)
	next := e.wantHops(nil, hop{bulk, 16})[0]
	if known := e.Refused(e.now(), &next, true); !known || len(e.Take().Unreachable) > 0 {
		t.Error("raft is told of a full port")
	}
	e.wantHops(nil)
	e.Settled(e.now(), 2, frames[1].Ticket, false)
	e.wantHops(nil, hop{bulk, 16}, hop{bulk, 17})
}

func TestBacklogLeavesAFailedBulkPort(t *testing.T) {
	for name, fail := range map[string]func(*testEngine, *Frame){
		"lost":      func(e *testEngine, f *Frame) { e.LostOnBulk(e.now(), 2, f.Ticket) },
		"refused":   func(e *testEngine, f *Frame) { e.Refused(e.now(), f, false) },
		"link down": func(e *testEngine, _ *Frame) { e.BulkLink(e.now(), 2, false) },
	} {
		t.Run(name, func(t *testing.T) {
			e := newBulkEngine(t, 1, 2)
			frames := e.burst(3)
			e.Settled(e.now(), 2, frames[0].Ticket, false)

			fail(e, &frames[2])
			e.wantHops(nil, hop{udp, 11}, hop{udp, 12})
			if len(e.Take().Unreachable) > 0 {
				t.Error("raft is told of the loss, and so stops sending")
			}

			// The route is not interrupted while it holds much, but it gets no more.
			e.BulkLink(e.now(), 2, true)
			e.pass(minBulkBackoff)
			e.wantHops(batch(sizedAppend(13, 1<<20)))
			e.answer(12, false)
			e.wantHops(nil)
			e.answer(13, false)
			e.wantHops(nil, hop{bulk, 13})
		})
	}
}

func TestBurstReturnsToTheBulkPortWhenItsLinkIsUp(t *testing.T) {
	const appends, window = 50, maxSentBytes >> 20
	for down := range 20 { // the number of appends that arrive on the route while the link is down
		e := newBulkEngine(t, 1, 2)
		for _, f := range e.burst(appends) {
			e.LostOnBulk(e.now(), 2, f.Ticket)
		}
		e.BulkLink(e.now(), 2, false)

		inFlight := e.resent()
		onRoute := 0
		for i := range appends {
			if i == down {
				e.BulkLink(e.now(), 2, true)
			}
			if len(inFlight) == 0 || inFlight[0].M.GetIndex() != uint64(10+i) {
				t.Fatalf("down for %d appends: append %d is not the next in flight", down, i)
			}
			if inFlight[0].By == udp {
				onRoute++
			}

			e.pass(minBulkBackoff)
			e.Settled(e.now(), 2, inFlight[0].Ticket, false)
			inFlight = append(inFlight[1:], e.resent()...)
		}
		if onRoute != down+window {
			t.Errorf("down for %d appends: %d took the route, want %d", down, onRoute, down+window)
		}
	}
}

func TestBulkPortIsAvoidedForLongerOnlyIfItKeepsStalling(t *testing.T) {
	e := newBulkEngine(t, 1, 2)
	for i, c := range []struct{ worked, want time.Duration }{
		{worked: 0, want: 100 * ms},
		{worked: maxBulkBackoff, want: 100 * ms},
		{worked: 500 * ms, want: time.Second},
		{worked: 500 * ms, want: maxBulkBackoff},
		{worked: maxBulkBackoff - ms, want: maxBulkBackoff},
		{worked: maxBulkBackoff, want: 100 * ms},
	} {
		e.pass(c.worked)

		// The frames of one connection are reported one by one.
		lostAt := e.at
		for range 3 {
			e.LostOnBulk(e.now(), 2, 0)
			e.pass(10 * ms)
		}
		for !e.prefersBulk(e.peers.get(2)) {
			e.pass(10 * ms)
			e.begin(e.now())
		}
		if got := e.at - lostAt; got != c.want {
			t.Errorf("loss %d, after the port has worked for %v: avoided for %v, want %v", i, c.worked, got, c.want)
		}
	}
}

func TestBacklogIsDiscardedWhenItIsUseless(t *testing.T) {
	returned := &Frame{To: 2, By: udp, M: proposal12("")}
	laterTerm := message(raftpb.MsgHeartbeatResp, 1, 3, 0)
	for name, c := range map[string]struct {
		happens func(*testEngine)
		kept    bool
	}{
		"rejection":       {happens: func(e *testEngine) { e.answer(12, true) }},
		"stale rejection": {happens: func(e *testEngine) { e.answer(10, true) }, kept: true},
		"later term":      {happens: func(e *testEngine) { e.send(laterTerm) }},
		// A leader that has removed itself must still announce that commit.
		"leader resigns":  {happens: func(e *testEngine) { e.SoftState(e.now(), &raft.SoftState{}) }, kept: true},
		"pause":           {happens: func(e *testEngine) { e.Pause(2, true) }},
		"lost heartbeat":  {happens: func(e *testEngine) { e.Settled(e.now(), 2, 0, true) }, kept: true},
		"full route":      {happens: func(e *testEngine) { e.Refused(e.now(), returned, true) }, kept: true},
		"change of route": {happens: func(e *testEngine) { e.Link(e.now(), 2, udp, false) }, kept: true},
	} {
		t.Run(name, func(t *testing.T) {
			e := newBulkEngine(t, 1, 2, 3)
			frames := e.burst(7)
			e.answer(10, false)

			c.happens(e)
			e.Settled(e.now(), 2, frames[0].Ticket, false)
			if kept := len(e.resent()) > 0; kept != c.kept {
				t.Errorf("the backlog is sent: %v, want %v", kept, c.kept)
			}
		})
	}
}

func TestProposalsFollowALargeOneOnTheBulkPort(t *testing.T) {
	e := newBulkEngine(t, 1, 2)
	wantPort := func(size, want int) *Frame {
		t.Helper()
		frames := e.Send(e.now(), batch(proposal12(string(make([]byte, size)))), nil)
		e.Proposals.MarkSent(frames)
		if frames[0].By != want {
			t.Fatalf("a proposal of %d bytes takes port %d, want %d", size, frames[0].By, want)
		}
		return &frames[0]
	}

	wantPort(100, udp)
	large := wantPort(bulkBytes, bulk)
	wantPort(100, bulk)
	e.Settled(e.now(), 2, large.Ticket, false)
	wantPort(100, udp)

	large = wantPort(bulkBytes, bulk)
	e.LostOnBulk(e.now(), 2, large.Ticket)
	e.pass(ms)
	if again := e.resent(); len(again) != 1 || again[0].By != udp || again[0].Proposal.Number != large.Proposal.Number {
		t.Errorf("resent %+v, want the lost proposal on the route", again)
	}
}

// Real raft nodes replicate entries of mixed sizes. Either port pauses at random, so that the other one overtakes
// it, and the bulk port fails now and then. The follower must never have to reject an append.
func TestNoAppendOvertakesAnotherOne(t *testing.T) {
	for seed := range uint64(20) {
		rng := rand.New(rand.NewPCG(seed, 0))
		link := &slowLink{testEngine: newBulkEngine(t, 1, 3), rate: 125_000, most: 8 << 20}
		g := newSlowGroup(t, link, 0, 0, Options{}.LimitInflight)
		g.catchUp(0, 1000)
		g.rejections = 0

		data := make([]byte, 1<<20)
		sizes := []int{100, 100, 100, 100, 100, 100, 10 << 10, 40 << 10, 100 << 10, len(data)}
		for range 1000 {
			if rng.IntN(8) == 0 {
				_ = g.leader.Propose(data[:sizes[rng.IntN(len(sizes))]])
			}
			if p := &link.ports[[]int{udp, bulk}[rng.IntN(2)]]; rng.IntN(10) == 0 {
				p.halted = !p.halted
			}
			if rng.IntN(200) == 0 {
				link.ports[bulk] = slowPort{total: link.ports[bulk].total}
				link.LostOnBulk(link.now(), 3, 0)
				link.at = max(link.at, link.peers.get(3).bulk.avoidUntil-50*ms)
			}
			g.lead(true)
			g.millisecond()
		}

		link.ports[udp].halted = false
		link.ports[bulk].halted = false
		const limit = 2000
		if took := g.catchUp(0, limit); took == limit || g.rejections > 0 || link.lost {
			t.Errorf("seed %d: caught up in %d ms with %d rejections; unreachable: %v", seed, took, g.rejections, link.lost)
		}
		if link.ports[udp].total == 0 || link.ports[bulk].total == 0 {
			t.Errorf("seed %d: test is ineffective: only one port was used", seed)
		}
	}
}

// A refused frame has been encoded in vain.
func TestLargeBacklogFitsIntoThePort(t *testing.T) {
	const limit = 5000 // milliseconds
	link := &slowLink{testEngine: newTestEngine(t, 1, nil, 3), rate: 125_000, most: 8 << 20}
	if took := newSlowGroup(t, link, 200, 300_000).catchUp(0, limit); took == limit || link.refusals > 0 {
		t.Errorf("the follower has caught up after %d ms, and the port has refused %d frames", took, link.refusals)
	}
}
