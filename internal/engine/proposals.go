package engine

import (
	"maps"
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/wire"
	"github.com/raftdv/dv/ordered"
)

// Raft sends everything again but proposals that a follower forwards: behind each of those a client
// waits, for seconds if it is lost. So one is sent again that a port gave up, and one that is
// under way when the route to its peer changes, by the route that there is then. It may have arrived all the same:
// each copy, the first one included, names the process that it comes from and the proposal's number there, and
// whoever receives it hands raft each number once. Later ones name the receiver's process as well, as only the
// one that may have the first copy knows whether it does. One that the receiver's raft has no room for comes
// back, and is sent again likewise.
const (
	// resendFor is for how long after it was forwarded first a proposal is sent again: etcd's
	// clients wait for 7 s with the default election timeout.
	resendFor = 5 * time.Second
	// resendEvery is how often it is tried while nothing takes it, and one of all those for a peer that
	// takes no more; proposalsAtOnce is how many there are at a time for a peer.
	resendEvery     = 20 * time.Millisecond
	proposalsAtOnce = 256
	// maxProposals bounds those under way to all peers; of further ones none is sent again.
	maxProposals = 4096
	// maxProposalBytes is the same for the bytes in them.
	maxProposalBytes = 64 << 20
)

// proposal is one that raft forwarded to a peer.
type proposal struct {
	p           *peer
	m           *raftpb.Message
	number      uint64 // among those of this process that may be sent again
	incarnation uint64 // the peer's incarnation
	until       time.Duration
	after       time.Duration // it is not sent again before

	size   int // counts in bytes; 0: no more
	copies int // under way
	queued bool
	taken  bool // by a port: a copy is bound to one process of the peer, or was
	done   bool // one of them was acknowledged, or rafthttp has it
}

// proposals are those that this member forwards.
type proposals struct {
	last  uint64 // ticket, or number
	sent  map[uint64]*proposal
	retry []*proposal // to be sent again
	next  time.Duration
	bytes int // of all of them
}

func (q *proposals) init() { q.sent, q.next = map[uint64]*proposal{}, math.MaxInt64 }

func (q *proposals) due() time.Duration { return q.next }

// keep has m sent again if it is lost, and returns its ticket and what its first copy begins with. The ticket
// is 0 if it is not kept: then it has no number, and there is one copy of it.
func (q *proposals) keep(e *Engine, p *peer, m *raftpb.Message) (ticket uint64, first wire.ProposalHeader) {
	if p.incarnation == 0 || !p.features.Proposals { // a later copy has to name the process
		return 0, first
	}
	it := &proposal{p: p, m: m, incarnation: p.incarnation, until: e.now.Mono + resendFor, size: wire.EntriesSize(m)}
	if !q.admits(it) {
		return 0, first
	}
	first = it.header(e)
	first.Receiver = 0
	return q.track(it), first
}

func (it *proposal) header(e *Engine) wire.ProposalHeader {
	return wire.ProposalHeader{Receiver: it.incarnation, Sender: e.cfg.Incarnation, Number: it.number, Until: it.until}
}

// admits gives a proposal its number, if there is room for another one.
func (q *proposals) admits(it *proposal) bool {
	if q.isFull() || q.bytes+it.size > maxProposalBytes {
		return false
	}
	q.last++
	it.number = q.last
	q.bytes += it.size
	return true
}

func (q *proposals) isFull() bool { return len(q.sent)+len(q.retry) >= maxProposals }

// track returns the ticket of another copy.
func (q *proposals) track(it *proposal) (ticket uint64) {
	q.last++
	ticket = q.last | proposalTicket
	q.sent[ticket] = it
	it.copies++
	return ticket
}

// await has m sent when the peer can be reached: it cannot be yet. What is too large for the stream never is.
func (q *proposals) await(e *Engine, p *peer, m *raftpb.Message) {
	if size, _ := wire.MaxSize(m); size > e.cfg.Ports[e.stream].MaxFrame {
		return
	}
	if ticket, _ := q.keep(e, p, m); ticket != 0 {
		q.refused(e, ticket)
	}
}

// Return sends a proposal back to the peer that has forwarded it, because raft has no room for it.
// h is the header that it came with.
func (e *Engine) Return(now ordered.Instant, to fabric.MemberID, m *raftpb.Message, h wire.ProposalHeader) {
	e.begin(now)
	if p := e.peer(to); p != nil {
		e.returnProposal(p, m, h)
	}
}

// returnProposal tells a peer that raft has not appended its proposal. If the frame is lost, the peer's
// client waits for its timeout.
func (e *Engine) returnProposal(p *peer, m *raftpb.Message, h wire.ProposalHeader) {
	size, _ := wire.MaxSize(m)
	f := &Frame{To: p.id, By: e.PortFor(p.id, size), M: m}
	if f.By == None || p.paused {
		return
	}
	f.Proposal = wire.ProposalHeader{Sender: h.Sender, Until: h.Until, Returned: true}
	f.Class, f.Lane = wire.Classify(m)
	f.Stream, f.Timestamp = e.number(f.Class)
	e.actions = append(e.actions, Action{Frame: f})
}

// Returned takes a proposal that a peer had no room for. It is sent again after a pause, as a new one: the peer has
// not given it to raft. Without the pause it would come back as fast as the network carries it. An attempt
// that comes back is reported in Output.Lost instead.
func (e *Engine) Returned(now ordered.Instant, from fabric.MemberID, m *raftpb.Message, until time.Duration) {
	e.begin(now)
	q, p := &e.proposals, e.peer(from)
	if p == nil {
		return
	}
	if IsAttempt(m) {
		e.attemptDropped(m)
		return
	}
	until = min(until, e.now.Mono+resendFor) // the peer says it
	it := &proposal{p: p, m: m, incarnation: p.incarnation, until: until, size: wire.EntriesSize(m)}
	if q.admits(it) {
		q.queue(it, e.now.Mono+resendEvery)
	}
}

// queue has one sent again.
func (q *proposals) queue(it *proposal, after time.Duration) {
	if !it.done && !it.queued {
		it.queued, it.after = true, after
		q.retry = append(q.retry, it)
		q.next = min(q.next, after)
	}
}

// release counts one no more that is neither under way nor to be sent again.
func (q *proposals) release(it *proposal) {
	if it.copies == 0 && !it.queued {
		q.bytes -= it.size
		it.size = 0
	}
}

// markSent: a port has a copy. Until then no other one is made: where this member is slow to hand it over, the first one
// could come to the successor of the process that took the second.
func (q *proposals) markSent(ticket uint64) {
	if it := q.sent[ticket]; it != nil {
		it.taken = true
	}
}

// routeChanged: the route to a peer has changed. What is under way on the former one may take long, and what waits need
// wait no more.
func (q *proposals) routeChanged(p *peer) {
	p.fullUntil = 0
	for _, it := range q.retry {
		if it.p == p {
			it.after, q.next = 0, 0
		}
	}
	for _, ticket := range slices.Sorted(maps.Keys(q.sent)) {
		if it := q.sent[ticket]; it.p == p && it.copies == 1 && it.taken {
			q.queue(it, 0)
		}
	}
}

// forget: a peer was removed, and nobody waits for what was sent to it.
func (q *proposals) forget(p *peer) {
	q.retry = slices.DeleteFunc(q.retry, func(it *proposal) bool {
		if it.p == p {
			it.queued = false
			q.release(it)
		}
		return it.p == p
	})
	for ticket, it := range q.sent {
		if it.p == p {
			delete(q.sent, ticket)
			it.copies--
			q.release(it)
		}
	}
}

// refused: no port took a copy.
func (q *proposals) refused(e *Engine, ticket uint64) {
	if it := q.sent[ticket]; it != nil {
		it.p.fullUntil = e.now.Mono + resendEvery
		q.ended(it, ticket, it.p.fullUntil)
	}
}

// settled takes what became of a copy that a port took.
func (q *proposals) settled(ticket uint64, lost bool) {
	if it := q.sent[ticket]; it != nil {
		it.taken, it.done = true, it.done || !lost
		q.ended(it, ticket, 0)
	}
}

// ended: a copy is not under way any more.
func (q *proposals) ended(it *proposal, ticket uint64, after time.Duration) {
	delete(q.sent, ticket)
	if it.copies--; it.copies == 0 {
		q.queue(it, after)
		q.release(it)
	}
}

// resendProposals sends again what is due.
func (e *Engine) resendProposals() {
	q := &e.proposals
	if q.next > e.now.Mono {
		return
	}
	again := q.retry
	q.retry, q.next = nil, math.MaxInt64
	count := map[*peer]int{}
	for _, it := range again {
		it.queued = false
		switch wanted := it.p.incarnation == it.incarnation && e.now.Mono < it.until; {
		case it.done || !wanted:
		case it.after > e.now.Mono:
			q.queue(it, it.after)
		case count[it.p] == proposalsAtOnce || !e.resend(it):
			q.queue(it, e.now.Mono+resendEvery)
		default:
			count[it.p]++
		}
		q.release(it)
	}
}

// resend sends a proposal by the route that there is now, if there is one.
func (e *Engine) resend(it *proposal) bool {
	q, p := &e.proposals, it.p
	f := Frame{To: p.id, By: NoCarrier, M: it.m}
	switch {
	case p.paused, e.now.Mono < p.fullUntil:
		return false
	case p.route == None && e.cfg.Rafthttp && !it.taken: // there it has no number: once, and if there is no copy of it
		it.done = true
		e.actions = append(e.actions, Action{Frame: &f})
		return true
	case p.route == None, q.isFull():
		return false
	}
	size, _ := wire.MaxSize(it.m)
	if f.By = p.reach.For(size); f.By == None {
		return false
	}
	f.Ticket, f.Proposal = q.track(it), it.header(e)
	f.Class, f.Lane = wire.Classify(it.m)
	f.Stream, f.Timestamp = e.number(f.Class)
	e.actions = append(e.actions, Action{Frame: &f})
	return true
}

// IsNew reports whether raft is to get a numbered proposal: once, and of a process that has shown itself. Of another one, or
// one that is not known any more, nobody knows.
func (e *Engine) IsNew(from fabric.MemberID, h *wire.ProposalHeader) bool {
	p := e.peer(from)
	return p != nil && (h.Receiver == 0 || h.Receiver == e.cfg.Incarnation) && p.authenticated.isNew(h.Sender, h.Number)
}
