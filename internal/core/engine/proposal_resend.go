package engine

import (
	"maps"
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/reach"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/ordered"
)

// This file resends forwarded proposals. Raft retransmits all other messages, but if a proposal
// that a follower forwards is lost, its client waits for seconds.
//
// A proposal is resent over the current route if a port reports it as lost, if the route changes
// while it is in flight, or if the receiver returns it because its raft queue is full. The earlier
// copy may have arrived anyway. Every copy therefore carries the sender's incarnation and a
// proposal number, and the receiver passes each number to raft only once. Later copies also carry
// the receiver's incarnation, because only the process that may have received the first copy can
// detect the duplicate.
const (
	// resendFor is how long after its first transmission a proposal may be resent. etcd's clients
	// wait for 7 s with the default election timeout.
	resendFor = 5 * time.Second
	// resendEvery is the retry interval while no port accepts a proposal. If a peer's queue is
	// full, only one of its proposals is tried per interval. proposalsAtOnce limits how many
	// proposals are resent to a peer in one step.
	resendEvery     = 20 * time.Millisecond
	proposalsAtOnce = 256
	// maxProposals limits the number of tracked proposals across all peers. Further proposals are
	// sent only once.
	maxProposals = 4096
	// maxProposalBytes limits the total size of the tracked proposals.
	maxProposalBytes = 64 << 20
)

// proposal is a proposal that raft has forwarded to a peer.
type proposal struct {
	p           *peer
	m           *raftpb.Message
	number      uint64 // unique within this process, used for deduplication
	incarnation uint64 // the peer's incarnation at the first transmission
	until       time.Duration
	after       time.Duration // earliest time for the next transmission

	size   int // bytes counted in proposals.bytes, or 0 once released
	copies int // number of copies in flight
	queued bool
	taken  bool // a port has accepted a copy, so the peer may have received it
	done   bool // a copy was acknowledged or passed to rafthttp
}

// proposals tracks the proposals that this member has forwarded.
type proposals struct {
	last  uint64 // last assigned frame ID (ticket) or proposal number
	sent  map[uint64]*proposal
	retry []*proposal // proposals that wait to be resent
	next  time.Duration
	bytes int // total size of the tracked proposals
}

func (q *proposals) init() { q.sent, q.next = map[uint64]*proposal{}, math.MaxInt64 }

func (q *proposals) due() time.Duration { return q.next }

// keep tracks m so that it is resent if lost, and returns the frame ID (ticket) and header of its
// first copy. The ticket is 0 if m cannot be tracked, in which case it is sent once and without a
// deduplication number.
func (q *proposals) keep(e *Engine, p *peer, m *raftpb.Message) (ticket uint64, first wire.ProposalHeader) {
	// A resent copy could not be deduplicated, because the peer's incarnation is unknown or the
	// peer lacks the feature.
	if p.incarnation == 0 || !p.features.Proposals {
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

// admits assigns a number to a proposal if the limits allow tracking it, and reports whether they
// do.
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

// track registers a new copy of a proposal as in flight and returns the ID under which its outcome
// will be reported.
func (q *proposals) track(it *proposal) (ticket uint64) {
	q.last++
	ticket = q.last | proposalTicket
	q.sent[ticket] = it
	it.copies++
	return ticket
}

// await queues m until the peer becomes reachable. It drops a message that is too large for the
// stream port.
func (q *proposals) await(e *Engine, p *peer, m *raftpb.Message) {
	if size, _ := wire.MaxSize(m); size > e.cfg.Ports[e.stream].MaxFrame {
		return
	}
	if ticket, _ := q.keep(e, p, m); ticket != 0 {
		q.refused(e, ticket)
	}
}

// Return sends a proposal back to the peer that forwarded it, because raft's queue is full. h is
// the header with which the proposal arrived.
func (e *Engine) Return(now ordered.Instant, to fabric.MemberID, m *raftpb.Message, h wire.ProposalHeader) {
	e.begin(now)
	if p := e.peer(to); p != nil {
		e.returnProposal(p, m, h)
	}
}

// returnProposal notifies a peer that raft has not appended its proposal. If the frame is lost, the
// peer's client waits for its timeout.
func (e *Engine) returnProposal(p *peer, m *raftpb.Message, h wire.ProposalHeader) {
	size, _ := wire.MaxSize(m)
	f := &Frame{To: p.id, By: e.router.PortFor(p.id, size), M: m}
	if f.By == reach.None || p.paused {
		return
	}
	f.Proposal = wire.ProposalHeader{Sender: h.Sender, Until: h.Until, Returned: true}
	f.Class, f.Lane = wire.Classify(m)
	f.Stream, f.Timestamp = e.number(f.Class)
	e.actions = append(e.actions, Action{Frame: f})
}

// Returned handles a proposal that a peer has sent back without passing it to raft. The proposal is
// resent under a new number after a delay, which keeps it from bouncing at network speed. A
// proposal that the caller retries itself (see IsAttempt) is reported in Output.Lost instead.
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
	until = min(until, e.now.Mono+resendFor) // Do not trust the peer's value.
	it := &proposal{p: p, m: m, incarnation: p.incarnation, until: until, size: wire.EntriesSize(m)}
	if q.admits(it) {
		q.queue(it, e.now.Mono+resendEvery)
	}
}

// queue schedules a proposal to be resent at the time after.
func (q *proposals) queue(it *proposal, after time.Duration) {
	if !it.done && !it.queued {
		it.queued, it.after = true, after
		q.retry = append(q.retry, it)
		q.next = min(q.next, after)
	}
}

// release stops counting the size of a proposal that is neither in flight nor queued.
func (q *proposals) release(it *proposal) {
	if it.copies == 0 && !it.queued {
		q.bytes -= it.size
		it.size = 0
	}
}

// markSent records that a port has accepted a copy. No second copy is made before that, because a
// delayed first copy could otherwise reach a later incarnation than the one that received the
// second.
func (q *proposals) markSent(ticket uint64) {
	if it := q.sent[ticket]; it != nil {
		it.taken = true
	}
}

// routeChanged schedules the proposals for p to be resent immediately. Copies in flight on the old
// route may take long to arrive.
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

// forget discards the proposals for a peer that was removed.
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

// refused records that no port accepted a copy, and schedules a retry.
func (q *proposals) refused(e *Engine, ticket uint64) {
	if it := q.sent[ticket]; it != nil {
		it.p.fullUntil = e.now.Mono + resendEvery
		q.ended(it, ticket, it.p.fullUntil)
	}
}

// settled records that a copy was acknowledged or lost.
func (q *proposals) settled(ticket uint64, lost bool) {
	if it := q.sent[ticket]; it != nil {
		it.taken, it.done = true, it.done || !lost
		q.ended(it, ticket, 0)
	}
}

// ended records that a copy is no longer in flight. If it was the last one and none was
// acknowledged, the proposal is queued again.
func (q *proposals) ended(it *proposal, ticket uint64, after time.Duration) {
	delete(q.sent, ticket)
	if it.copies--; it.copies == 0 {
		q.queue(it, after)
		q.release(it)
	}
}

// resendProposals resends the queued proposals that are due.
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

// resend sends a proposal over the current route and reports whether that was possible.
func (e *Engine) resend(it *proposal) bool {
	q, p := &e.proposals, it.p
	f := Frame{To: p.id, By: NoCarrier, M: it.m}
	switch {
	case p.paused, e.now.Mono < p.fullUntil:
		return false
	case p.route == reach.None && e.cfg.Rafthttp && !it.taken:
		// Rafthttp cannot deduplicate, so it is used once and only if no other copy can exist.
		it.done = true
		e.actions = append(e.actions, Action{Frame: &f})
		return true
	case p.route == reach.None, q.isFull():
		return false
	}
	size, _ := wire.MaxSize(it.m)
	if f.By = p.reach.RouteFor(size); f.By == reach.None {
		return false
	}
	f.Ticket, f.Proposal = q.track(it), it.header(e)
	f.Class, f.Lane = wire.Classify(it.m)
	f.Stream, f.Timestamp = e.number(f.Class)
	e.actions = append(e.actions, Action{Frame: &f})
	return true
}

// IsNew reports whether a numbered proposal should be passed to raft. It returns true once per
// number, and only if the sender's incarnation is authenticated and the proposal is not addressed
// to another incarnation of this member.
func (e *Engine) IsNew(from fabric.MemberID, h *wire.ProposalHeader) bool {
	p := e.peer(from)
	return p != nil && (h.Receiver == 0 || h.Receiver == e.cfg.Incarnation) && p.authenticated.isNew(h.Sender, h.Number)
}
