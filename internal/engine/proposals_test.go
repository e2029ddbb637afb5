package engine

import (
	"fmt"
	"math"
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/wire"
)

// TestDuplicateProposalsAreDiscarded: raft gets a proposal once, whichever copy comes first, and none that another process may
// have had.
func TestDuplicateProposalsAreDiscarded(t *testing.T) {
	type copyOf struct {
		life, number uint64
		want         bool
	}
	for name, copies := range map[string][]copyOf{
		"two copies":              {{1, 5, true}, {1, 5, false}, {1, 6, true}, {1, 5, false}},
		"out of order":            {{1, 9, true}, {1, 5, true}, {1, 5, false}, {1, 7, true}, {1, 7, false}},
		"too old to know":         {{1, 1, true}, {1, numbersKept + 1, true}, {1, 1, false}, {1, 2, true}},
		"a leap":                  {{1, 3, true}, {1, 10 * numbersKept, true}, {1, 10*numbersKept - 1, true}, {1, 3, false}},
		"another life":            {{1, 5, true}, {2, 5, true}, {2, 5, false}},
		"a life that comes again": {{1, 5, true}, {2, 1, true}, {1, 5, false}, {1, 6, true}, {2, 1, false}},
		"a clock that went back":  {{2, 10 * numbersKept, true}, {1, 1, true}, {1, 1, false}, {1, 2, true}},
		"too many lives":          {{1, 5, true}, {2, 5, true}, {3, 5, true}, {4, 5, true}, {1, 6, true}, {5, 5, true}, {1, 5, false}, {1, 7, false}, {2, 5, false}, {2, 6, true}},
	} {
		e := newTestEngine(t, 1, nil)
		e.AddPeer(e.now(), 2, false)
		isNew := func(c copyOf) bool { return e.IsNew(2, &wire.ProposalHeader{Sender: c.life, Number: c.number}) }
		for i, c := range copies {
			if !slices.ContainsFunc(copies[:i], func(o copyOf) bool { return o.life == c.life }) {
				if isNew(c) {
					t.Errorf("%s: taken of process %d, which has not shown itself", name, c.life)
				}
				e.Authenticated(2, c.life)
			}
			if i%2 == 1 { // as after a snapshot
				e.RemovePeer(e.now(), 2)
				e.AddPeer(e.now(), 2, false)
			}
			if got := isNew(c); got != c.want {
				t.Errorf("%s: copy %d, %+v: raft gets it: %v", name, i, c, got)
			}
		}
	}
}

// TestNumberSetHandlesMaxUint64: a proposal has whatever number its sender says, up to the highest that there is.
func TestNumberSetHandlesMaxUint64(t *testing.T) {
	const last = math.MaxUint64
	var n numberSet
	for _, i := range []uint64{last - 2*numbersKept, last - 5, last, last - 1} {
		if n.has(i) {
			t.Errorf("%#x has come before it came", i)
		}
		n.add(i) // and does not count for ever
		if !n.has(i) {
			t.Errorf("%#x has not come", i)
		}
	}
	if n.has(last-2) || !n.has(last-5) || !n.has(0) {
		t.Error("others are taken for what they are not")
	}
}

// keptProposals is what is kept of proposals.
func (e *Engine) keptProposals() int {
	return len(e.proposals.sent) + len(e.proposals.retry) + e.proposals.bytes
}

// propose has raft forward a proposal, which a port takes.
func (p *testEngine) propose(data string) *Frame {
	p.t.Helper()
	f := p.send(proposal12(data))
	if f == nil {
		p.t.Fatal("it goes nowhere")
	}
	p.MarkSent([]Frame{*f})
	return f
}

// again takes the only copy that is sent again, which a port takes.
func (p *testEngine) again() *Frame {
	p.t.Helper()
	frames := p.resent()
	if len(frames) != 1 {
		p.t.Fatalf("%d copies, want 1", len(frames))
	}
	p.MarkSent(frames)
	return &frames[0]
}

// TestLostProposalIsResent: a proposal that is lost is sent again at once, and binds a later copy to the process that may have
// the first one. Nothing is kept of one that has arrived, or that nobody wants any more.
func TestLostProposalIsResent(t *testing.T) {
	for name, ends := range map[string]func(e *testEngine, f *Frame){
		"it arrives": func(e *testEngine, f *Frame) { e.Settled(e.now(), 2, f.Ticket, false) },
		"another process": func(e *testEngine, f *Frame) {
			e.Met(e.now(), 2, 2, Features{Proposals: true})
			e.Settled(e.now(), 2, f.Ticket, true)
		},
		"nobody waits": func(e *testEngine, f *Frame) {
			e.pass(resendFor)
			e.Settled(e.now(), 2, f.Ticket, true)
		},
		"it is removed": func(e *testEngine, f *Frame) {
			e.Settled(e.now(), 2, f.Ticket, true)
			e.RemovePeer(e.now(), 2)
		},
		"it is removed first": func(e *testEngine, f *Frame) {
			e.RemovePeer(e.now(), 2)
			e.Settled(e.now(), 2, f.Ticket, true)
		},
	} {
		e := newTestEngine(t, 1, nil, 2)
		first := e.propose("x")
		e.pass(100 * ms)
		if more := e.resent(); len(more) > 0 {
			t.Fatalf("sent again though nothing is lost: %+v", more)
		}
		e.Settled(e.now(), 2, first.Ticket, true)
		e.pass(0)
		second := e.again()
		if first.Proposal.Receiver != 0 || second.Proposal.Receiver != 1 || first.Proposal.Number == 0 || second.Proposal.Number != first.Proposal.Number {
			t.Errorf("the copies begin with %+v and %+v", first.Proposal, second.Proposal)
		}
		ends(e, second)
		e.pass(100 * ms)
		if more, kept := e.resent(), e.keptProposals(); len(more)+kept > 0 {
			t.Errorf("%s: %d more copies are sent, %d kept", name, len(more), kept)
		}
	}
}

// TestProposalIsNotResentToUnknownIncarnation: a copy that names none would be taken by any.
func TestProposalIsNotResentToUnknownIncarnation(t *testing.T) {
	e := newTestEngine(t, 1, nil, 2)
	if f := e.propose("x"); f.Ticket == 0 || f.Proposal.Number == 0 {
		t.Error("a proposal for a known process is not kept")
	}
	e = newTestEngine(t, 1, nil)
	e.AddPeer(e.now(), 2, false)
	e.Link(e.now(), 2, stream, true)
	if f := e.propose("x"); f.By != stream || f.Ticket != 0 || f.Proposal.Number != 0 {
		t.Errorf("a proposal for an unknown process is kept: %+v", f)
	}
	e = newTestEngine(t, 1, nil, 2)
	e.Met(e.now(), 2, 1, Features{Rows: true})
	if f := e.propose("x"); f.Ticket != 0 || f.Proposal.Number != 0 {
		t.Errorf("a proposal for a peer that does not know copies is kept: %+v", f)
	}
}

// TestProposalIsNotResentBeforePortAcceptsIt: a change of the route makes no second copy of a proposal whose first one has not
// reached a port: it could come to the next process of the peer.
func TestProposalIsNotResentBeforePortAcceptsIt(t *testing.T) {
	e := newTestEngine(t, 1, nil, 2)
	f := e.send(proposal12("x"))
	e.Link(e.now(), 2, udp, false)
	e.pass(0)
	if n := len(e.resent()); n != 0 {
		t.Errorf("%d copies before the first one is handed over", n)
	}
	e.MarkSent([]Frame{*f})
	e.Link(e.now(), 2, udp, true)
	e.pass(0)
	if f := e.again(); f.By != udp {
		t.Errorf("the second copy goes by port %d", f.By)
	}
}

// TestResentProposalUsesCurrentRoute: no port took the proposal at first, and its next copy hangs on a route that changes.
func TestResentProposalUsesCurrentRoute(t *testing.T) {
	e := newTestEngine(t, 1, func(c *Config) { c.Rafthttp = false }, 2)
	e.Link(e.now(), 2, udp, false)
	e.Link(e.now(), 2, stream, false)
	f := e.send(proposal12("late"))
	if f.By != NoCarrier {
		t.Fatalf("it goes by %d", f.By)
	}
	e.Lost(e.now(), f)
	e.pass(300 * ms)
	if more := e.resent(); len(more) > 0 {
		t.Errorf("sent though nothing reaches the peer: %+v", more)
	}
	e.Link(e.now(), 2, udp, true)
	e.pass(0)
	if f := e.again(); f.By != udp {
		t.Errorf("a copy goes by port %d", f.By)
	}
	e.Link(e.now(), 2, stream, true)
	e.Link(e.now(), 2, udp, false)
	e.pass(0)
	if f := e.again(); f.By != stream {
		t.Errorf("the next one goes by port %d", f.By)
	}
}

// TestOnlyUnsentProposalFallsBackToRafthttp: where no port took a proposal rafthttp may have it, once; where one may have, there are numbers
// to keep, and it may not.
func TestOnlyUnsentProposalFallsBackToRafthttp(t *testing.T) {
	for _, taken := range []bool{false, true} {
		e := newTestEngine(t, 1, nil, 2)
		f := e.send(proposal12("x"))
		if taken {
			e.MarkSent([]Frame{*f})
			e.Settled(e.now(), 2, f.Ticket, true)
		} else {
			e.Refused(e.now(), f, false)
		}
		e.Link(e.now(), 2, stream, false)
		e.Link(e.now(), 2, udp, false)
		e.pass(200 * ms)
		got := e.resent()
		if taken && len(got) > 0 {
			t.Errorf("a copy is sent by %d, where there may be another one", got[0].By)
		}
		if !taken && (len(got) != 1 || got[0].By != NoCarrier || got[0].Proposal.Number != 0) {
			t.Errorf("sent %+v, want one for rafthttp", got)
		}
	}
}

// TestResendsToFullPeerAreRateLimited: while a peer takes nothing, thousands of proposals for it do not keep this member busy.
func TestResendsToFullPeerAreRateLimited(t *testing.T) {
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
		t.Errorf("%d copies were made in a second, in %d inputs", tried, inputs)
	}
	if len(which) < 10 {
		t.Errorf("of %d proposals %d were tried", maxProposals, len(which))
	}
}

// TestReturnedProposalIsResentAfterDelay: one that the peer had no room for is sent again after a pause, as a new one.
func TestReturnedProposalIsResentAfterDelay(t *testing.T) {
	e := newTestEngine(t, 1, nil, 2)
	f := e.propose("x")
	e.Settled(e.now(), 2, f.Ticket, false)
	e.Returned(e.now(), 2, proposal12("x"), math.MaxInt64)
	e.pass(resendEvery - ms)
	if n := len(e.resent()); n > 0 {
		t.Error("there is no pause")
	}
	e.pass(ms)
	if again := e.again(); again.Proposal.Number == f.Proposal.Number || again.M.GetType() != raftpb.MsgProp {
		t.Errorf("sent again as %+v", again.Proposal)
	}
}
