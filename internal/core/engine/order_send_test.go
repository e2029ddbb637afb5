package engine

import (
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/network/reach"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// An orderedPair consists of the voters 1 and 2, of which the first sends raft messages. Member 3 is
// a peer of member 1 outside the view.
type orderedPair struct {
	sender   *testEngine
	receiver *testEngine

	cut       bool // nothing reaches the sender
	diskHangs bool // the sender's writes do not complete
	unsaved   bool

	direct    []Frame // the messages that the sender has given up
	bypasses  []BypassEvent
	frames    int // ordered frames at the receiver
	delivered []wire.OrderedMessage
}

func newOrderedPair(t *testing.T) *orderedPair {
	ordered := func(c *Config) { c.Ordered = true }
	p := &orderedPair{
		sender:   newTestEngine(t, 1, ordered, 2, 3),
		receiver: newTestEngine(t, 2, ordered, 1),
	}

	p.sender.beginViews(1, 2)
	p.receiver.beginViews(1, 2)
	return p
}

// newPairInView returns a pair whose first view is in effect.
func newPairInView(t *testing.T) *orderedPair {
	p := newOrderedPair(t)
	p.run(3 * time.Second)
	if reason := p.sender.Order.obstacle(); reason != "" {
		t.Fatalf("the sender cannot use the order: %s", reason)
	}
	return p
}

// run runs both engines for the duration d.
func (p *orderedPair) run(d time.Duration) {
	for range d / ms {
		p.sender.pass(ms)
		p.receiver.pass(ms)
		p.takeFromSender()
		p.takeFromReceiver()
	}
}

func (p *orderedPair) takeFromSender() {
	out := p.sender.Take()
	p.bypasses = append(p.bypasses, out.Bypasses...)

	p.unsaved = p.unsaved || out.Save != nil
	if p.unsaved && !p.diskHangs {
		p.unsaved = false
		p.sender.Saved(p.sender.now())
	}

	p.direct = append(p.direct, forward(p.sender, p.receiver, false)...)
}

func (p *orderedPair) takeFromReceiver() {
	out := p.receiver.Take()
	p.delivered = append(p.delivered, out.Ordered...)
	for _, e := range out.Order {
		if e.View == nil {
			p.frames++
		}
	}

	if out.Save != nil {
		p.receiver.Saved(p.receiver.now())
	}
	forward(p.receiver, p.sender, p.cut)
}

// forward passes the ordered frames and the rows of one engine to another, unless lost is true. It
// returns the raft messages that the first one wants to send directly.
func forward(from, to *testEngine, lost bool) (direct []Frame) {
	for a, ok := from.Next(from.now()); ok; a, ok = from.Next(from.now()) {
		if a.Frame != nil {
			direct = append(direct, *a.Frame)
		}
		if o := a.Order; o != nil && !lost && len(a.Deliveries) > 0 {
			h := fabric.Header{Class: o.Class, Has: fabric.HasTimestamp, Stream: o.Stream, Timestamp: o.Timestamp}
			to.AgreedFrame(to.now(), from.cfg.Self, &fabric.Frame{Header: h, Body: o.Body})
			from.Settled(from.now(), to.cfg.Self, a.Ticket, false)
		}
	}

	rows, _ := from.published()
	if lost {
		return direct
	}
	for i := range rows {
		rows[i].Owner = from.cfg.Self
		rows[i].Incarnation = 1
		rows[i].Version = uint64(from.at) + uint64(i)
		if _, err := to.Row(to.now(), &rows[i], udp, nil); err != nil {
			from.t.Fatal(err)
		}
	}
	return direct
}

// largeAppendOf returns an append of the entry after index, which is large enough to be tracked.
func largeAppendOf(index, commit uint64) *raftpb.Message {
	m := appendOf(5, index, index+1)
	m.Entries[0].Data = make([]byte, largeAppend)
	m.Commit = new(commit)
	return m
}

func TestOnlyAppendsVoteRequestsAndTransfersAreOrdered(t *testing.T) {
	for kind, want := range map[raftpb.MessageType]bool{
		raftpb.MsgApp:        true,
		raftpb.MsgVote:       true,
		raftpb.MsgTimeoutNow: true,
		raftpb.MsgProp:       false,
		raftpb.MsgHeartbeat:  false,
		raftpb.MsgPreVote:    false,
		raftpb.MsgVoteResp:   false,
		raftpb.MsgAppResp:    false,
	} {
		p := newPairInView(t)
		f := p.sender.send(message(kind, 1, 2, 7))
		p.run(time.Second)

		if taken := f.By == ByOrder; taken != want {
			t.Errorf("%v: taken for the order = %v, want %v", kind, taken, want)
		}
		if delivered := len(p.delivered) == 1; delivered != want {
			t.Errorf("%v: %d messages were delivered in order", kind, len(p.delivered))
		}
		if c := p.sender.Order.Counts(); len(c.NotSent)+len(p.direct)+len(p.bypasses) > 0 {
			t.Errorf("%v: the order was bypassed: %+v", kind, c)
		}
	}
}

func TestMessagesOfOneSendShareFrame(t *testing.T) {
	p := newPairInView(t)
	p.sender.send(appendOf(5, 10, 11))
	p.run(10 * ms)

	before := p.frames
	p.sender.Send(p.sender.now(), []*raftpb.Message{appendOf(5, 11, 12), message(raftpb.MsgTimeoutNow, 1, 2, 0)}, nil)
	p.run(10 * ms)

	if frames := p.frames - before; frames != 1 || len(p.delivered) != 3 {
		t.Errorf("%d messages were delivered, the last two in %d frames; want 3 and 1", len(p.delivered), frames)
	}
}

func TestExemptMessagesAreCountedButBeginNoEpisode(t *testing.T) {
	for reason, m := range map[BypassReason]*raftpb.Message{
		BypassAddressee: message(raftpb.MsgApp, 1, 3, 7),
		BypassCatchUp:   largeAppendOf(10, 11),
	} {
		p := newPairInView(t)
		if f := p.sender.send(m); f.By != udp {
			t.Errorf("%s: the carrier is %d, want the port %d", reason, f.By, udp)
		}
		p.run(10 * ms)

		if c := p.sender.Order.Counts(); c.NotSent[reason] != 1 || c.Bypassing != "" || len(p.bypasses) > 0 {
			t.Errorf("%s: got %+v and the events %+v, want one message and no episode", reason, c, p.bypasses)
		}
	}
}

// This is invariant O8. The exemption of large appends applies to what is sent, which lacks the entries
// that are in flight.
func TestRestOfCatchUpAppendIsExemptOnlyIfLarge(t *testing.T) {
	for _, tc := range []struct {
		name    string
		size    int // of the entry that is not in flight
		by      int
		catchUp uint64
		ordered int
	}{
		{name: "small", size: 1, by: ByOrder, catchUp: 1, ordered: 1},
		{name: "large", size: largeAppend, by: udp, catchUp: 2, ordered: 0},
	} {
		t.Run(tc.name, func(t *testing.T) {
			p := newPairInView(t)
			p.sender.send(largeAppendOf(10, 12))

			// Raft repeats entry 11, which is still in flight, and adds entry 12.
			m := appendOf(5, 10, 12)
			m.Entries[0].Data = make([]byte, largeAppend)
			m.Entries[1].Data = make([]byte, tc.size)
			m.Commit = new(uint64(12))

			f := p.sender.send(m)
			if f == nil || f.M.GetIndex() != 11 || len(f.M.Entries) != 1 {
				t.Fatalf("the frame is %+v, want one with only entry 12", f)
			}
			if f.By != tc.by {
				t.Errorf("the carrier is %d, want %d", f.By, tc.by)
			}

			p.run(time.Second)
			if len(p.delivered) != tc.ordered {
				t.Errorf("%d messages were delivered in order, want %d", len(p.delivered), tc.ordered)
			}
			if c := p.sender.Order.Counts(); c.NotSent[BypassCatchUp] != tc.catchUp || len(p.bypasses) > 0 {
				t.Errorf("got %+v and the events %+v, want %d for catch-up and no episode", c, p.bypasses, tc.catchUp)
			}
		})
	}
}

// A view can contain a member with which this one has never completed a handshake.
func TestMemberOfViewIsNotExemptForLackOfHandshake(t *testing.T) {
	p := newPairInView(t)
	p.sender.peers.get(2).features = Features{}

	if f := p.sender.send(appendOf(5, 10, 11)); f.By != ByOrder {
		t.Errorf("the carrier is %d, want ByOrder; counts: %+v", f.By, p.sender.Order.Counts())
	}
}

func TestLargeOrderedAppendIsNotRepeatedWhileInFlight(t *testing.T) {
	p := newPairInView(t)
	if f := p.sender.send(largeAppendOf(10, 10)); f.By != ByOrder {
		t.Fatalf("the carrier of an uncommitted entry is %d, want ByOrder", f.By)
	}
	if f := p.sender.send(largeAppendOf(10, 10)); f != nil {
		t.Error("the append was sent again while it was in flight")
	}

	p.run(time.Second)
	if f := p.sender.send(largeAppendOf(10, 10)); f == nil {
		t.Error("the append was dropped although the first copy has arrived")
	}
}

func TestHeldMessageIsSentInOrderOnceViewIsInstalled(t *testing.T) {
	p := newOrderedPair(t)
	p.diskHangs = true
	p.run(3 * time.Second)

	p.sender.send(appendOf(5, 10, 11))
	p.diskHangs = false
	p.run(time.Second)

	if len(p.delivered) != 1 || len(p.direct) > 0 || len(p.bypasses) > 0 {
		t.Errorf("%d messages were delivered in order and %d sent directly, with the events %+v; want one in order",
			len(p.delivered), len(p.direct), p.bypasses)
	}
}

// This is invariants O8 and O9 for each obstacle that can be lifted again.
func TestMessageThatWaitsTooLongBeginsEpisodeOfBypassing(t *testing.T) {
	for reason, obstruct := range map[BypassReason]func(*testing.T) *orderedPair{
		BypassNoView: func(t *testing.T) *orderedPair {
			p := newOrderedPair(t)
			p.diskHangs = true
			return p
		},
		BypassStalled: func(t *testing.T) *orderedPair {
			p := newPairInView(t)
			p.cut = true
			return p
		},
	} {
		t.Run(string(reason), func(t *testing.T) {
			p := obstruct(t)
			p.sender.send(appendOf(5, 10, 11))
			p.run(MaxHold - ms)
			if len(p.direct) > 0 {
				t.Fatal("the message was sent directly before MaxHold")
			}

			p.run(300*ms - MaxHold)
			if len(p.direct) != 1 {
				t.Fatalf("%d messages were sent directly after 300 ms, want 1", len(p.direct))
			}
			if f := p.sender.send(appendOf(5, 11, 12)); f.By != udp {
				t.Errorf("the carrier of a message during the episode is %d, want the port %d", f.By, udp)
			}

			p.cut = false
			p.diskHangs = false
			p.run(3 * time.Second)
			want := []BypassEvent{{Reason: reason}, {Reason: reason, Ended: true, Messages: 2}}
			if !slices.Equal(p.bypasses, want) {
				t.Errorf("the events are %+v, want %+v", p.bypasses, want)
			}
			if f := p.sender.send(appendOf(5, 12, 13)); f.By != ByOrder {
				t.Errorf("the carrier of a message after the episode is %d, want ByOrder", f.By)
			}
		})
	}
}

func TestHeldMessagesAreSentAtOnceWhenVoterLacksOrderedDelivery(t *testing.T) {
	p := newOrderedPair(t)
	p.diskHangs = true
	p.sender.send(appendOf(5, 10, 11))

	if err := p.sender.SetVoters(p.sender.now(), viewchange.Config{}, true); err != nil {
		t.Fatal(err)
	}
	p.run(ms)

	if want := []BypassEvent{{Reason: BypassMixed}}; len(p.direct) != 1 || !slices.Equal(p.bypasses, want) {
		t.Errorf("%d messages were sent directly with the events %+v, want 1 and %+v", len(p.direct), p.bypasses, want)
	}
}

func TestHeldMessageIsDiscardedWhenItsTermEnds(t *testing.T) {
	for _, tc := range []struct {
		name   string
		kind   raftpb.MessageType
		term   uint64
		direct int
	}{
		{name: "a later term", kind: raftpb.MsgHeartbeatResp, term: 6, direct: 0},
		{name: "the same term", kind: raftpb.MsgHeartbeat, term: 5, direct: 1},
		{name: "a pre-vote", kind: raftpb.MsgPreVote, term: 6, direct: 1},
	} {
		withoutView := newOrderedPair(t)
		withoutView.diskHangs = true
		withoutTurn := newPairInView(t)
		withoutTurn.cut = true

		for _, p := range []*orderedPair{withoutView, withoutTurn} {
			p.sender.send(appendOf(5, 10, 11))
			next := message(tc.kind, 1, 2, 0)
			next.Term = new(tc.term)
			p.sender.send(next)
			p.run(2 * MaxHold)

			if len(p.direct) != tc.direct || len(p.bypasses) != tc.direct {
				t.Errorf("%s: %d messages were sent directly with the events %+v, want %d",
					tc.name, len(p.direct), p.bypasses, tc.direct)
			}
		}
	}
}

// A process under a CPU quota runs only briefly between stalls, and must still keep invariant O9 in
// terms of the time for which it runs.
func TestRepeatedStallsExtendHoldOnlyOnce(t *testing.T) {
	const (
		running = 20 * ms
		stall   = 400 * ms
	)

	withElections := func(c *Config) {
		c.Ordered = true
		c.Elections = &election.Config{Self: c.Self, SuspectAfter: reach.SuspectAfter, PreVote: true, CheckQuorum: true}
	}
	p := &orderedPair{sender: newTestEngine(t, 1, withElections, 2), receiver: newTestEngine(t, 2, withElections, 1)}
	for _, e := range []*testEngine{p.sender, p.receiver} {
		e.beginViews(1, 2)
		e.elect(1, 2)
	}
	p.run(3 * time.Second)

	p.cut = true
	p.sender.send(appendOf(5, 10, 11))
	for stalls := range 3 {
		p.sender.send(message(raftpb.MsgHeartbeat, 1, 2, 0))
		p.run(running)
		if released := len(p.direct) > 0; released != (stalls == 2) {
			t.Fatalf("after %d stalls, released = %v", stalls, released)
		}

		p.sender.at += stall
		p.receiver.at += stall
	}
}
