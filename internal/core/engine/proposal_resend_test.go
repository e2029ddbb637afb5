package engine

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/core/wire"
)

// Raft must receive each proposal at most once, whichever copy arrives first.
func TestDuplicateProposalsAreDiscarded(t *testing.T) {
	type copyOf struct {
		life, number uint64
		want         bool
	}
	for name, copies := range map[string][]copyOf{
		"two copies":                             {{1, 5, true}, {1, 5, false}, {1, 6, true}, {1, 5, false}},
		"out of order":                           {{1, 9, true}, {1, 5, true}, {1, 5, false}, {1, 7, true}, {1, 7, false}},
		"below the window":                       {{1, 1, true}, {1, numbersKept + 1, true}, {1, 1, false}, {1, 2, true}},
		"jump beyond the window":                 {{1, 3, true}, {1, 10 * numbersKept, true}, {1, 10*numbersKept - 1, true}, {1, 3, false}},
		"new incarnation":                        {{1, 5, true}, {2, 5, true}, {2, 5, false}},
		"interleaved incarnations":               {{1, 5, true}, {2, 1, true}, {1, 5, false}, {1, 6, true}, {2, 1, false}},
		"lower incarnation after a clock change": {{2, 10 * numbersKept, true}, {1, 1, true}, {1, 1, false}, {1, 2, true}},
		"evicted incarnation": {
			{1, 5, true}, {2, 5, true}, {3, 5, true}, {4, 5, true}, {1, 6, true}, {5, 5, true}, {1, 5, false},
			{1, 7, false}, {2, 5, false}, {2, 6, true},
		},
	} {
		e := newTestEngine(t, 1, nil)
		e.AddPeer(e.now(), 2, false)
		isNew := func(c copyOf) bool {
			return e.Proposals.IsNew(2, &wire.ProposalHeader{Sender: c.life, Number: c.number})
		}
		for i, c := range copies {
			if !slices.ContainsFunc(copies[:i], func(o copyOf) bool { return o.life == c.life }) {
				if isNew(c) {
					t.Errorf("%s: accepted a proposal from the unauthenticated incarnation %d", name, c.life)
				}
				e.Proposals.Authenticated(2, c.life)
			}
			if i%2 == 1 { // Remove and add the peer, as applying a snapshot does.
				e.RemovePeer(e.now(), 2)
				e.AddPeer(e.now(), 2, false)
			}
			if got := isNew(c); got != c.want {
				t.Errorf("%s: copy %d, %+v: IsNew() = %v", name, i, c, got)
			}
		}
	}
}

func TestRemovedPeerKeepsOnlyItsHighestProposalNumber(t *testing.T) {
	e := newTestEngine(t, 1, nil, 2)
	e.Proposals.Authenticated(2, 1)
	isNew := func(number uint64) bool {
		return e.Proposals.IsNew(2, &wire.ProposalHeader{Sender: 1, Number: number})
	}
	isNew(5)

	e.RemovePeer(e.now(), 2)
	e.pass(2 * ResendFor)
	if kept := e.Proposals.received.of(2).list[0].proposals.bits; kept != nil {
		t.Errorf("%d bytes are kept for a removed peer", 8*len(kept))
	}

	e.AddPeer(e.now(), 2, true)
	if !isNew(7) || !isNew(6) {
		t.Error("a new proposal was dropped after the peer's return")
	}
	if isNew(5) {
		t.Error("a proposal from before the removal was accepted again")
	}
}

// The sender chooses the proposal number, so it can be any uint64.
func TestNumberSetHandlesMaxUint64(t *testing.T) {
	const last = math.MaxUint64
	var n numberSet
	for _, i := range []uint64{last - 2*numbersKept, last - 5, last, last - 1} {
		if n.has(i) {
			t.Errorf("has(%#x) = true before add", i)
		}
		n.add(i) // This call must not loop forever.
		if !n.has(i) {
			t.Errorf("has(%#x) = false after add", i)
		}
	}
	if n.has(last-2) || !n.has(last-5) || !n.has(0) {
		t.Error("has() is wrong for a skipped, an added or a forgotten number")
	}
}

// keptProposals returns a nonzero value if the engine retains any state for proposals.
func (e *Engine) keptProposals() int {
	return len(e.Proposals.inFlight) + len(e.Proposals.queued) + e.Proposals.bytes + e.Proposals.tracked
}

// propose forwards a proposal to member 2 and marks its frame as sent.
func (p *testEngine) propose(data string) *Frame {
	p.t.Helper()
	f := p.send(proposal12(data))
	if f == nil {
		p.t.Fatal("the proposal was not sent")
	}
	p.Proposals.MarkSent([]Frame{*f})
	return f
}

// again expects exactly one resent frame, marks it as sent and returns it.
func (p *testEngine) again() *Frame {
	p.t.Helper()
	frames := p.resent()
	if len(frames) != 1 {
		p.t.Fatalf("resent %d frames, want 1", len(frames))
	}
	p.Proposals.MarkSent(frames)
	return &frames[0]
}

// A lost proposal must be resent at once, addressed to the incarnation that may have the first
// copy. No state may remain after the proposal has arrived or become obsolete.
func TestLostProposalIsResent(t *testing.T) {
	for name, ends := range map[string]func(e *testEngine, f *Frame){
		"acknowledged": func(e *testEngine, f *Frame) { e.Settled(e.now(), 2, f.Ticket, false) },
		"peer restarted": func(e *testEngine, f *Frame) {
			e.Handshake(e.now(), 2, 2, Features{Native: true})
			e.Settled(e.now(), 2, f.Ticket, true)
		},
		"proposal expired": func(e *testEngine, f *Frame) {
			e.pass(ResendFor)
			e.Settled(e.now(), 2, f.Ticket, true)
		},
		"peer removed after the loss": func(e *testEngine, f *Frame) {
			e.Settled(e.now(), 2, f.Ticket, true)
			e.RemovePeer(e.now(), 2)
		},
		"peer removed before the loss": func(e *testEngine, f *Frame) {
			e.RemovePeer(e.now(), 2)
			e.Settled(e.now(), 2, f.Ticket, true)
		},
	} {
		e := newTestEngine(t, 1, nil, 2)
		first := e.propose("x")
		e.pass(100 * ms)
		if more := e.resent(); len(more) > 0 {
			t.Fatalf("resent %+v although nothing was lost", more)
		}
		e.Settled(e.now(), 2, first.Ticket, true)
		e.pass(0)
		second := e.again()
		if got := first.Proposal.Receiver; got != 0 {
			t.Errorf("the first copy has Receiver = %d, want 0", got)
		}
		if got := second.Proposal.Receiver; got != 1 {
			t.Errorf("the second copy has Receiver = %d, want 1", got)
		}
		if first.Proposal.Number == 0 {
			t.Error("the first copy has no number")
		}
		if got, want := second.Proposal.Number, first.Proposal.Number; got != want {
			t.Errorf("the second copy has Number = %d, want %d like the first", got, want)
		}
		ends(e, second)
		e.pass(100 * ms)
		if more, kept := e.resent(), e.keptProposals(); len(more)+kept > 0 {
			t.Errorf("%s: %d more copies were sent and keptProposals() = %d, want 0 and 0", name, len(more), kept)
		}
	}
}

// A second copy without the receiver's incarnation could be accepted again after the receiver
// restarts.
func TestProposalIsNotResentToUnknownIncarnation(t *testing.T) {
	e := newTestEngine(t, 1, nil, 2)
	if f := e.propose("x"); f.Ticket == 0 || f.Proposal.Number == 0 {
		t.Error("a proposal for a known incarnation is not tracked")
	}
	e = newTestEngine(t, 1, nil)
	e.AddPeer(e.now(), 2, false)
	e.Link(e.now(), 2, stream, true)
	if f := e.propose("x"); f.By != stream || f.Ticket != 0 || f.Proposal.Number != 0 {
		t.Errorf("a proposal for an unknown incarnation is tracked: %+v", f)
	}
	e = newTestEngine(t, 1, nil, 2)
	e.Handshake(e.now(), 2, 1, Features{Rows: true})
	if f := e.propose("x"); f.Ticket != 0 || f.Proposal.Number != 0 {
		t.Errorf("a proposal for a peer without deduplication is tracked: %+v", f)
	}
}

// A route change must not create a second copy before a port has accepted the first, because the
// first could then reach the peer's next incarnation.
func TestProposalIsNotResentBeforePortAcceptsIt(t *testing.T) {
	e := newTestEngine(t, 1, nil, 2)
	f := e.send(proposal12("x"))
	e.Link(e.now(), 2, udp, false)
	e.pass(0)
	if n := len(e.resent()); n != 0 {
		t.Errorf("resent %d copies before a port accepted the first", n)
	}
	e.Proposals.MarkSent([]Frame{*f})
	e.Link(e.now(), 2, udp, true)
	e.pass(0)
	if f := e.again(); f.By != udp {
		t.Errorf("the second copy uses port %d, want udp", f.By)
	}
}

// No port accepts the first copy, and the route changes while the second copy is in flight.
func TestResentProposalUsesCurrentRoute(t *testing.T) {
	e := newTestEngine(t, 1, func(c *Config) { c.Rafthttp = false }, 2)
	e.Link(e.now(), 2, udp, false)
	e.Link(e.now(), 2, stream, false)
	f := e.send(proposal12("late"))
	if f.By != NoCarrier {
		t.Fatalf("Frame.By = %d, want NoCarrier", f.By)
	}
	e.Lost(e.now(), f)
	e.pass(300 * ms)
	if more := e.resent(); len(more) > 0 {
		t.Errorf("resent %+v although the peer is unreachable", more)
	}
	e.Link(e.now(), 2, udp, true)
	e.pass(0)
	if f := e.again(); f.By != udp {
		t.Errorf("the second copy uses port %d, want udp", f.By)
	}
	e.Link(e.now(), 2, stream, true)
	e.Link(e.now(), 2, udp, false)
	e.pass(0)
	if f := e.again(); f.By != stream {
		t.Errorf("the third copy uses port %d, want stream", f.By)
	}
}

func TestProposalFollowsSeveralRouteChangesWithoutWaitingForItsCopies(t *testing.T) {
	e := newTestEngine(t, 1, nil, 2)
	first := e.send(proposal12("x"))
	e.Proposals.MarkSent([]Frame{*first})

	for copies := 1; copies <= maxCopies; copies++ {
		e.Link(e.now(), 2, udp, copies%2 == 0)
		e.pass(0)

		want := 1
		if copies == maxCopies {
			want = 0
		}
		if got := len(e.resent()); got != want {
			t.Fatalf("with %d copies in flight, a new route got %d more, want %d", copies, got, want)
		}
	}
}

func TestCopiesDoNotCountAgainstTheLimitOfProposals(t *testing.T) {
	e := newTestEngine(t, 1, nil, 2)
	for range maxProposals - 1 {
		e.Proposals.MarkSent([]Frame{*e.send(proposal12("x"))})
	}

	e.Link(e.now(), 2, udp, false)
	resent := 0
	for range maxProposals / proposalsAtOnce {
		e.pass(resendEvery)
		resent += len(e.resent())
	}
	if resent != maxProposals-1 {
		t.Errorf("%d proposals were resent, want %d", resent, maxProposals-1)
	}

	if e.send(proposal12("last")).Proposal.Number == 0 {
		t.Error("a proposal within the limit is not tracked")
	}
	if e.send(proposal12("excess")).Proposal.Number != 0 {
		t.Error("a proposal beyond the limit is tracked")
	}

	for ticket := range e.Proposals.inFlight {
		e.Settled(e.now(), 2, ticket, false)
	}
	if q := e.Proposals; q.tracked != 0 || q.bytes != 0 {
		t.Errorf("%d proposals with %d bytes are still counted, want none", q.tracked, q.bytes)
	}
}

// Rafthttp cannot deduplicate, so it may carry a proposal only once, and only if no port has
// accepted a copy.
func TestOnlyUnsentProposalFallsBackToRafthttp(t *testing.T) {
	for _, taken := range []bool{false, true} {
		e := newTestEngine(t, 1, nil, 2)
		f := e.send(proposal12("x"))
		if taken {
			e.Proposals.MarkSent([]Frame{*f})
			e.Settled(e.now(), 2, f.Ticket, true)
		} else {
			e.Refused(e.now(), f, false)
		}
		e.Link(e.now(), 2, stream, false)
		e.Link(e.now(), 2, udp, false)
		e.pass(maxRouteWait + resendEvery)
		got := e.resent()
		if taken && len(got) > 0 {
			t.Errorf("resent a copy with By = %d although the first may have arrived", got[0].By)
		}
		if taken {
			continue
		}

		if len(got) != 1 {
			t.Fatalf("resent %d frames after a refusal, want 1", len(got))
		}
		if got[0].By != NoCarrier {
			t.Errorf("the resent frame has By = %d, want NoCarrier, which selects rafthttp", got[0].By)
		}
		if number := got[0].Proposal.Number; number != 0 {
			t.Errorf("the resent frame has the number %d, want none", number)
		}
	}
}

// newEngineWithLostRoute returns the engine of member 1, which has just lost its route to member 2.
func newEngineWithLostRoute(t *testing.T) *testEngine {
	e := newTestEngine(t, 1, nil, 2)
	e.Link(e.now(), 2, stream, false)
	e.Link(e.now(), 2, udp, false)
	return e
}

// Rafthttp would lose the proposal while the leader's proxy restarts, and its client would wait in vain.
func TestProposalWaitsForLostRoute(t *testing.T) {
	e := newEngineWithLostRoute(t)
	if f := e.send(proposal12("x")); f != nil {
		t.Fatalf("the proposal was sent with By = %d, want it queued", f.By)
	}

	// A message that was in flight does not show that rafthttp works.
	e.pass(closingTime / 2)
	e.Receive(e.now(), 2, message(raftpb.MsgHeartbeat, 2, 1, 0))
	e.pass(time.Second)
	if got := e.resent(); len(got) > 0 {
		t.Fatalf("the proposal was sent with By = %d while there was no route", got[0].By)
	}

	e.Link(e.now(), 2, stream, true)
	e.pass(0)
	if f := e.again(); f.By != stream || f.Proposal.Number == 0 {
		t.Errorf("the proposal has By = %d and the number %d, want stream and a number", f.By, f.Proposal.Number)
	}
}

func TestProposalsFallBackToRafthttpIfRouteStaysLost(t *testing.T) {
	for heard, wait := range map[bool]time.Duration{false: maxRouteWait - closingTime, true: redialWait} {
		e := newEngineWithLostRoute(t)
		for i := range 2 * fallbacksAtOnce {
			e.send(proposal12(fmt.Sprint(i)))
		}
		e.pass(closingTime)
		if heard {
			e.Receive(e.now(), 2, message(raftpb.MsgHeartbeat, 2, 1, 0))
		}

		e.pass(wait - resendEvery)
		for i, want := range []int{0, fallbacksAtOnce, fallbacksAtOnce, 0} {
			if got := len(e.resent()); got != want {
				t.Errorf("heard = %v: %d proposals were sent in interval %d, want %d", heard, got, i, want)
			}
			e.pass(resendEvery)
		}
		if f := e.send(proposal12("new")); f == nil || f.By != NoCarrier {
			t.Errorf("heard = %v: a new proposal has the frame %+v, want one for rafthttp", heard, f)
		}
	}
}

func TestProposalThatCannotBeResentDoesNotWaitForRoute(t *testing.T) {
	e := newEngineWithLostRoute(t)
	e.Handshake(e.now(), 2, 0, Features{}) // The peer runs stock etcd now.
	if f := e.send(proposal12("x")); f == nil || f.By != NoCarrier {
		t.Errorf("the proposal has the frame %+v, want one for rafthttp", f)
	}
}

// Thousands of proposals for a peer whose queue is full must not keep this member busy.
func TestResendsToPeerWithFullQueueAreRateLimited(t *testing.T) {
	e := newTestEngine(t, 1, nil, 2)
	for i := range maxProposals {
		f := e.send(proposal12(fmt.Sprint(i)))
		e.Refused(e.now(), f, true)
	}
	tried, inputs := 0, 0
	which := map[uint64]bool{}
	for end := e.at + 1000*ms; e.at < end; inputs++ {
		e.at = max(e.at, e.Deadline())
		e.Advance(e.now())
		for {
			a, ok := e.Next(e.now())
			if !ok {
				break
			}
			tried++
			which[a.Frame.Proposal.Number] = true
			e.Refused(e.now(), a.Frame, true)
		}
	}
	if tried > 60 || inputs > 120 {
		t.Errorf("made %d copies in %d steps in one second, want at most 60 and 120", tried, inputs)
	}
	if len(which) < 10 {
		t.Errorf("of %d proposals only %d were retried, want at least 10", maxProposals, len(which))
	}
}

// A proposal that the peer returns must be resent after a delay and under a new number.
func TestProposalSentBackByPeerIsResentAfterDelay(t *testing.T) {
	e := newTestEngine(t, 1, nil, 2)
	f := e.propose("x")
	e.Settled(e.now(), 2, f.Ticket, false)
	e.Returned(e.now(), 2, proposal12("x"), math.MaxInt64)
	e.pass(resendEvery - ms)
	if n := len(e.resent()); n > 0 {
		t.Error("the proposal was resent without a delay")
	}
	e.pass(ms)
	if again := e.again(); again.Proposal.Number == f.Proposal.Number || again.M.GetType() != raftpb.MsgProp {
		t.Errorf("resent with header %+v, want a MsgProp with a new number", again.Proposal)
	}
}

func TestEveryRefusedProposalOfLargeBurstIsResent(t *testing.T) {
	const burst = 200
	e := newTestEngine(t, 1, nil, 2)
	m := proposal12(strings.Repeat("x", 1<<20))

	for range burst {
		e.Refused(e.now(), e.send(m), true)
	}
	e.pass(resendEvery)

	if resent := len(e.resent()); resent != burst {
		t.Errorf("resent %d proposals, want %d", resent, burst)
	}
}

func TestPeerCannotMakeMemberKeepUnboundedReturnedProposals(t *testing.T) {
	e := newTestEngine(t, 1, nil, 2)
	m := proposal12(strings.Repeat("x", 1<<20))
	want := maxProposalBytes / wire.EntriesSize(m)

	for range 2 * want {
		e.Returned(e.now(), 2, m, never)
	}

	var frames []Frame
	for range 2 * want / proposalsAtOnce {
		e.pass(resendEvery)
		frames = append(frames, e.resent()...)
	}
	if len(frames) != want {
		t.Errorf("resent %d proposals, want %d", len(frames), want)
	}
	for _, f := range frames {
		e.Settled(e.now(), 2, f.Ticket, false)
	}
	if kept := e.keptProposals(); kept != 0 {
		t.Errorf("keptProposals() = %d after all were acknowledged, want 0", kept)
	}
}

func TestAbandonedProposalIsCanceledOnlyIfACopyMayArrive(t *testing.T) {
	e := newTestEngine(t, 1, func(c *Config) { c.Abandoned = func(*raftpb.Entry) bool { return true } }, 2)

	first := e.propose("lost")
	e.Settled(e.now(), 2, first.Ticket, true)
	e.pass(0)
	second := e.again()
	if !IsCancellation(second.M) || second.Proposal.Number != first.Proposal.Number {
		t.Errorf("resent %+v, want a cancellation of number %d", second, first.Proposal.Number)
	}
	e.Settled(e.now(), 2, second.Ticket, false)

	e.Returned(e.now(), 2, proposal12("returned"), never)
	e.pass(resendEvery)
	if frames := e.resent(); len(frames) > 0 || e.keptProposals() != 0 {
		t.Errorf("a returned proposal was kept, or resent in %+v", frames)
	}
}

func TestAttemptIsResentOnlyDuringItsTerm(t *testing.T) {
	e := newAttemptEngine(t, 2)
	_, frames, _ := e.Propose(e.now(), entryWithID(1, 0), never, byte(1), nil)
	e.Settled(e.now(), 1, frames[0].Ticket, true)
	e.pass(0)
	second := e.again()

	e.follows(3, 6)
	e.Settled(e.now(), 1, second.Ticket, true)
	e.pass(resendEvery)
	if frames := e.resent(); len(frames) > 0 || e.keptProposals() != 0 {
		t.Errorf("an attempt of an earlier term was kept, or resent in %+v", frames)
	}

	e.commits(entryWithID(0, 6))
	e.expectLost("after the new leader's first commit", LostAttempt{Tag: byte(1), Reason: RetryTermEnded})
}
