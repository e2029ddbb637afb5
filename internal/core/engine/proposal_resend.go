package engine

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// Proposals resends forwarded proposals. Raft retransmits all other messages, but if a proposal
// that a follower forwards is lost, its client waits for seconds.
//
// A proposal is resent over the current route if a port reports it as lost, if the route changes
// while it is in flight, or if the receiver returns it because its raft queue is full. The earlier
// copy may have arrived anyway. Every copy therefore carries the sender's incarnation and a
// proposal number, and the receiver passes each number to raft only once. Later copies also carry
// the receiver's incarnation, because only the process that may have received the first copy can
// detect the duplicate.
//
// A proposal whose client has given up is not resent, because it could replace what the client has
// written since. So could an earlier copy that is delayed on a broken route. If one may exist, a
// cancellation is sent with the proposal's number, which makes that copy a duplicate.
//
// Rafthttp does not report a loss, and whatever has ended a route, such as the restart of a proxy, has usually
// broken rafthttp too. If the leader keeps its term, nothing would retry the proposal. So proposals wait for a
// lost route to return before they fall back to rafthttp.
type Proposals struct {
	*env
	retries *Retries

	// The state of a sender.
	last     uint64               // last assigned ticket or proposal number
	inFlight map[uint64]*proposal // by the ticket of each copy
	queued   []*proposal          // proposals that wait to be resent
	nextAt   time.Duration        // when the first of queued is due
	tracked  int                  // number of proposals that are in flight or queued
	bytes    int                  // their total size
	// fullUntil is the time until which no proposals are resent, because a port has refused one.
	fullUntil perPeer[time.Duration]
	// latest is the last proposal for each peer, with Config.OrderProposals.
	latest perPeer[predecessor]
	// batch holds the first copies that wait to share a send, oldest first; see addToBatch.
	batch []Frame

	// The state of a receiver.
	received  perPeer[incarnations]
	trimAt    time.Duration // when the numbers of the removed peers may be trimmed, or 0
	releaseAt time.Duration // when a wait for a predecessor may end
}

const (
	// ResendFor is how long after its first transmission a proposal may be resent. etcd's clients
	// wait for 7 s with the default election timeout.
	ResendFor = 5 * time.Second
	// resendEvery is the retry interval while no port accepts a proposal. If a peer's queue is
	// full, only one of its proposals is tried per interval. proposalsAtOnce limits how many
	// proposals are resent to a peer in one step.
	resendEvery     = 20 * time.Millisecond
	proposalsAtOnce = 256
	// fallbacksAtOnce replaces proposalsAtOnce while there is no route. Rafthttp queues only 64 messages to post.
	fallbacksAtOnce = 32
	// maxRouteWait limits how long after the loss of a route proposals wait for its return. A proposer that does
	// not hear the leader could not answer its client anyway. Once it does, the limit is redialWait, in which the
	// leader dials twice. Messages within closingTime of the loss do not count, because connections end one by one.
	maxRouteWait = 3 * time.Second
	redialWait   = 200 * time.Millisecond
	closingTime  = 100 * time.Millisecond
	// maxCopies limits the copies of one proposal that are in flight. Each change of route adds one, and a
	// cut can take a proposal over udp and the stream before a relay delivers it.
	maxCopies = 4
	// maxProposals limits the number of tracked proposals across all peers. Further proposals are
	// sent only once.
	maxProposals = 4096
	// maxProposalBytes limits the total size of the tracked proposals. A port refuses most of a burst of
	// large writes, and those that are not tracked are then lost. The limit is therefore more than a link
	// of 1 Gbit/s carries within ResendFor. Rafthttp's queue limits only the number of proposals.
	maxProposalBytes = 1 << 30
)

// proposal is a proposal that raft has forwarded to a peer.
type proposal struct {
	to          *peer
	m           *raftpb.Message
	number      uint64        // unique within this process, used for deduplication
	incarnation uint64        // the peer's incarnation at the first transmission
	until       time.Duration // when resending ends
	after       time.Duration // earliest time for the next transmission
	previous    predecessor   // zero without Config.OrderProposals
	bulkTicket  uint64        // the copy that counts in bulkLink.proposals, or 0

	size     int // bytes counted in Proposals.bytes
	copies   int // number of copies in flight
	queued   bool
	taken    bool // a port has accepted a copy, so the peer may have received it
	done     bool // a copy was acknowledged or passed to rafthttp
	released bool // the proposal no longer counts against the limits
}

func newProposals(env *env, retries *Retries) *Proposals {
	return &Proposals{env: env, retries: retries, inFlight: map[uint64]*proposal{}, nextAt: never, releaseAt: never}
}

// keep tracks m so that it is resent if lost, and returns the ticket and header of its first copy.
// The ticket is 0 if m cannot be tracked, in which case it is sent once and without a number.
func (q *Proposals) keep(p *peer, m *raftpb.Message) (ticket uint64, first wire.ProposalHeader) {
	// A resent copy could not be deduplicated.
	if p.incarnation == 0 || !p.features.Native {
		return 0, first
	}

	prop := q.newProposal(p, m, q.now+ResendFor)
	if prop == nil {
		return 0, first
	}

	first = q.header(prop)
	first.Receiver = 0 // Any incarnation may accept the first copy.
	return q.addCopy(prop), first
}

// newProposal assigns a number to m. It returns nil if the limits do not allow tracking it.
func (q *Proposals) newProposal(p *peer, m *raftpb.Message, until time.Duration) *proposal {
	limit := maxProposals
	if q.cfg.OrderProposals {
		limit = MaxOrderedProposals
	}
	size := wire.EntriesSize(m)
	if q.tracked >= limit || q.bytes+size > maxProposalBytes {
		return nil
	}

	q.last++
	q.tracked++
	q.bytes += size
	prop := &proposal{to: p, m: m, number: q.last, incarnation: p.incarnation, until: until, size: size}

	if q.cfg.OrderProposals {
		latest := q.latest.of(p.id)
		prop.previous = *latest
		*latest = predecessor{number: prop.number, incarnation: prop.incarnation, until: until}
	}
	return prop
}

func (q *Proposals) header(prop *proposal) wire.ProposalHeader {
	return wire.ProposalHeader{
		Receiver: prop.incarnation,
		Sender:   q.cfg.Incarnation,
		Number:   prop.number,
		Until:    prop.until,
	}
}

// addCopy registers a new copy of a proposal as in flight.
func (q *Proposals) addCopy(prop *proposal) (ticket uint64) {
	q.last++
	ticket = wire.ProposalTickets.Ticket(q.last)
	q.inFlight[ticket] = prop
	prop.copies++
	return ticket
}

// choosePort moves the frame of a large proposal to the bulk port, provided that it can be resent from there.
func (q *Proposals) choosePort(f *Frame) {
	prop := q.inFlight[f.Ticket]
	if prop == nil {
		return
	}

	// A client that has given up a large write may write the key again. That write must not arrive first.
	large := prop.size >= bulkBytes
	link := &prop.to.bulk
	follows := link.proposals > 0 && q.canUseBulk(prop.to)
	benefits := large && q.prefersBulk(prop.to)
	if !follows && !benefits {
		return
	}

	f.By = q.cfg.BulkPort
	if large && prop.bulkTicket == 0 {
		prop.bulkTicket = f.Ticket
		link.proposals++
	}
}

// endCopy records that a copy is no longer in flight. If it was the last one and none was
// acknowledged, the proposal is queued for the time after.
func (q *Proposals) endCopy(prop *proposal, ticket uint64, after time.Duration) {
	delete(q.inFlight, ticket)
	if ticket == prop.bulkTicket {
		prop.bulkTicket = 0
		prop.to.bulk.proposals--
	}

	prop.copies--
	if prop.copies == 0 {
		q.queue(prop, after)
		q.release(prop)
	}
}

// queue schedules a proposal to be resent at the time after.
func (q *Proposals) queue(prop *proposal, after time.Duration) {
	if prop.done || prop.queued {
		return
	}

	prop.queued = true
	prop.after = after
	q.queued = append(q.queued, prop)
	q.nextAt = min(q.nextAt, after)
}

// release stops counting a proposal that is neither in flight nor queued.
func (q *Proposals) release(prop *proposal) {
	if prop.copies > 0 || prop.queued || prop.released {
		return
	}

	prop.released = true
	q.tracked--
	q.bytes -= prop.size
}

// await queues m until the peer becomes reachable, and reports whether that was possible.
func (q *Proposals) await(p *peer, m *raftpb.Message) (queued bool) {
	if size, _ := wire.MaxSize(m); size > q.maxFrame {
		return false // Waiting would not help.
	}

	ticket, _ := q.keep(p, m)
	if ticket == 0 {
		return false
	}
	q.refused(ticket)
	return true
}

// A routeWait is the period in which the proposals for a peer wait for a lost route.
type routeWait struct {
	since time.Duration
	until time.Duration
}

// awaitsRoute reports whether the proposals for p wait for its lost route, and do not yet fall back to rafthttp.
func (q *Proposals) awaitsRoute(p *peer) bool {
	// A peer that has restarted as stock etcd will never have a route.
	return q.cfg.Rafthttp && p.features.Native && !p.hasRoute() && q.now < p.routeWait.until
}

// routeLost begins the wait for a route to p.
func (q *Proposals) routeLost(p *peer) {
	p.routeWait = routeWait{since: q.now, until: q.now + maxRouteWait}
}

// heardFrom shortens the wait for a route to p, because rafthttp probably reaches it.
func (q *Proposals) heardFrom(p *peer) {
	if w := &p.routeWait; q.now >= w.since+closingTime {
		w.until = min(w.until, q.now+redialWait)
	}
}

// returned handles a proposal that a peer has sent back without passing it to raft.
func (q *Proposals) returned(p *peer, m *raftpb.Message, until time.Duration) {
	until = min(until, q.now+ResendFor) // Do not trust the peer's value.

	// The peer has seen the old number, so the proposal needs a new one. The delay keeps it from
	// bouncing at network speed.
	if prop := q.newProposal(p, m, until); prop != nil {
		q.queue(prop, q.now+resendEvery)
	}
}

// MarkSent records that frames were passed to their ports. The caller must first call
// Engine.Refused for the frames that were rejected.
func (q *Proposals) MarkSent(frames []Frame) {
	for i := range frames {
		if f := &frames[i]; f.Proposal.Number != 0 {
			q.markSent(f.Ticket)
		}
	}
}

// markSent records that a port has accepted a copy. No second copy is made before that, because a
// delayed first copy could otherwise reach a later incarnation than the one that received the
// second.
func (q *Proposals) markSent(ticket uint64) {
	if prop := q.inFlight[ticket]; prop != nil {
		prop.taken = true
	}
}

// refused records that no port accepted a copy, and schedules another.
func (q *Proposals) refused(ticket uint64) {
	prop := q.inFlight[ticket]
	if prop == nil {
		return
	}

	after := q.now + resendEvery
	*q.fullUntil.of(prop.to.id) = after
	q.endCopy(prop, ticket, after)
}

// portIsFull reports whether a port has recently refused a proposal for p.
func (q *Proposals) portIsFull(p *peer) bool { return q.now < *q.fullUntil.of(p.id) }

// isBlocked reports whether f is a numbered proposal that its port would probably refuse.
func (q *Proposals) isBlocked(f *Frame) bool {
	p := q.peers.get(f.To)
	return f.Proposal.Number != 0 && p != nil && q.portIsFull(p)
}

// settled records that a copy was acknowledged or lost.
func (q *Proposals) settled(ticket uint64, lost bool) {
	prop := q.inFlight[ticket]
	if prop == nil {
		return
	}

	prop.taken = true // The outcome can arrive before MarkSent.
	if !lost {
		prop.done = true
	}
	q.endCopy(prop, ticket, 0)
}

// routeChanged schedules the proposals for p to be resent immediately.
func (q *Proposals) routeChanged(p *peer) {
	*q.fullUntil.of(p.id) = 0
	for _, prop := range q.queued {
		if prop.to == p {
			prop.after = 0
			q.nextAt = 0
		}
	}

	// Copies in flight on the old route may take long to arrive. Tickets increase, so sorting them
	// keeps the order in which the copies were sent.
	for _, ticket := range slices.Sorted(maps.Keys(q.inFlight)) {
		prop := q.inFlight[ticket]
		staysOnBulk := prop.bulkTicket != 0 && q.canUseBulk(p)
		mayCopy := prop.taken && prop.copies < maxCopies
		if prop.to == p && mayCopy && !staysOnBulk {
			q.queue(prop, 0)
		}
	}
}

// removePeer discards the proposals for a peer. The numbers that were received from the peer are
// kept for as long as it may resend the missing ones, and the highest is kept until forgetPeer.
func (q *Proposals) removePeer(id fabric.MemberID) {
	q.fullUntil.remove(id)
	q.latest.remove(id)
	q.received.of(id).discardHeld()
	q.trimAt = q.now + ResendFor

	for _, prop := range q.queued {
		if prop.to.id == id {
			prop.queued = false
			q.release(prop)
		}
	}
	q.queued = slices.DeleteFunc(q.queued, func(prop *proposal) bool { return !prop.queued })

	for ticket, prop := range q.inFlight {
		if prop.to.id == id {
			delete(q.inFlight, ticket)
			prop.copies--
			q.release(prop)
		}
	}
}

// trimRemoved frees the numbers of the removed peers, if that is due.
func (q *Proposals) trimRemoved() {
	if q.trimAt == 0 || q.now < q.trimAt {
		return
	}

	q.trimAt = 0
	for _, id := range q.peers.former {
		q.received.of(id).trim()
	}
}

func (q *Proposals) forgetPeer(id fabric.MemberID) { q.received.remove(id) }

func (q *Proposals) deadline() time.Duration {
	if q.trimAt != 0 {
		return min(q.nextAt, q.releaseAt, q.trimAt)
	}
	return min(q.nextAt, q.releaseAt)
}

// advance resends the queued proposals that are due.
func (q *Proposals) advance() {
	q.trimRemoved()
	q.releaseOverdue()
	if q.now < q.nextAt {
		return
	}

	queued := q.queued
	q.queued = nil
	q.nextAt = never
	if q.cfg.OrderProposals {
		// The receiver waits for the oldest.
		slices.SortFunc(queued, func(a, b *proposal) int { return cmp.Compare(a.number, b.number) })
	}

	resent := map[*peer]int{}
	for _, prop := range queued {
		prop.queued = false
		atOnce := proposalsAtOnce
		if !prop.to.hasRoute() {
			atOnce = fallbacksAtOnce
		}

		switch {
		case prop.done || q.now >= prop.until:
		case prop.to.incarnation != prop.incarnation:
			// The peer has restarted and could not recognize a duplicate.
		case q.isOutdated(prop):
			// The rest of a burst would compete with its own retries for this member's link.
		case q.now < prop.after:
			q.queue(prop, prop.after)
		case !prop.taken && q.isAbandoned(prop):
			// No copy has left this member, so there is nothing to cancel.
		case resent[prop.to] == atOnce:
			q.queue(prop, q.now+resendEvery)
		default:
			if sent := q.resend(prop); sent {
				resent[prop.to]++
			} else {
				q.queue(prop, q.now+resendEvery)
			}
		}
		q.release(prop)
	}
}

// resend sends a proposal over the current route and reports whether that was possible.
func (q *Proposals) resend(prop *proposal) bool {
	p := prop.to
	if p.paused || q.portIsFull(p) || q.awaitsRoute(p) {
		return false
	}

	// Rafthttp cannot deduplicate, so it is used once and only if no other copy can exist.
	if !p.hasRoute() && q.cfg.Rafthttp && !prop.taken {
		prop.done = true
		q.outbox.queue(Action{Frame: &Frame{To: p.id, By: NoCarrier, M: prop.m}})
		return true
	}
	if !p.hasRoute() {
		return false
	}

	m := q.message(prop)
	if q.isAbandoned(prop) {
		m = cancellationOf(m)
	}

	f := q.newFrame(p, m)
	if f.By == NoCarrier {
		return false
	}
	f.Ticket = q.addCopy(prop)
	f.Proposal = q.header(prop)
	q.choosePort(f)
	q.outbox.queue(Action{Frame: f})
	return true
}

// isOutdated reports whether prop is an attempt of an earlier term, which raft would ignore. With
// Config.OrderProposals it is still needed, because the receiver waits for the predecessor of each proposal.
func (q *Proposals) isOutdated(prop *proposal) bool {
	return IsAttempt(prop.m) && prop.m.GetTerm() < q.retries.term && !q.cfg.OrderProposals
}

func (q *Proposals) isAbandoned(prop *proposal) bool {
	entries := prop.m.Entries
	return q.cfg.Abandoned != nil && len(entries) == 1 && q.cfg.Abandoned(entries[0])
}

// cancellationOf returns the message that is sent in place of the abandoned proposal m.
func cancellationOf(m *raftpb.Message) *raftpb.Message {
	return &raftpb.Message{
		Type:    m.Type,
		From:    m.From,
		To:      m.To,
		Reject:  new(true),
		Entries: []*raftpb.Entry{{}}, // A MsgProp without entries is refused.
	}
}

// IsCancellation reports whether m stands for an abandoned proposal. The receiver must pass its header to
// Proposals.IsNew, and then discard it.
func IsCancellation(m *raftpb.Message) bool {
	return m.GetType() == raftpb.MsgProp && m.GetReject()
}

// Authenticated records that an incarnation of a peer has answered at the peer's URL, directly or
// through a relay. Numbered proposals are accepted only from such incarnations.
func (q *Proposals) Authenticated(id fabric.MemberID, incarnation uint64) {
	if q.peers.get(id) != nil {
		q.received.of(id).add(incarnation)
	}
}

// IsNew reports whether a numbered proposal should be passed to raft. It returns true once per
// number, and only if the sender's incarnation is authenticated and the proposal is not addressed
// to another incarnation of this member.
func (q *Proposals) IsNew(from fabric.MemberID, h *wire.ProposalHeader) bool {
	forOtherIncarnation := h.Receiver != 0 && h.Receiver != q.cfg.Incarnation
	if q.peers.get(from) == nil || forOtherIncarnation {
		return false
	}
	return q.received.of(from).isNew(h.Sender, h.Number)
}

// Return sends a proposal back to the peer that forwarded it, because raft's queue is full. h is
// the header with which the proposal arrived.
func (q *Proposals) Return(now endpoint.Instant, to fabric.MemberID, m *raftpb.Message, h wire.ProposalHeader) {
	q.begin(now)
	if p := q.peers.get(to); p != nil {
		q.returnProposal(p, m, h)
	}
}
