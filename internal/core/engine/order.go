package engine

import (
	"cmp"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/core/reach"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/ordered"
)

// order is the state of ordered delivery, which begins with BeginViews. Raft messages between the
// members of a view are then delivered to all of them in one order. A message that cannot be sent
// in that order, for example during a view change, goes directly to its destination and is counted,
// so raft stays available without a view. See docs/decisions/0006-order-and-relays.md.
type order struct {
	endpoint *ordered.Endpoint // nil if this member does not take part in views
	warmedUp bool              // the endpoint was notified of the end of the warm-up period
	mixed    bool              // some voter lacks ordered delivery, so it is suspended
	flights  map[uint64]*flight
	ticket   uint64
	// sent counts the messages that were sent with ordered delivery, and notSent counts the others
	// by reason.
	sent     uint64
	notSent  map[string]uint64
	deferred *views // arguments of BeginViews, kept until the startup check for a disk rollback has ended
	skewed   uint64 // number of peer timestamps that were too far ahead of the local clock
	// unconfirmed holds the ordered proposals that may not have been delivered yet, oldest first.
	unconfirmed []orderedProposal
	// probe is one ordered message of this member that may not have been delivered everywhere yet.
	// Its age shows whether the order makes progress.
	probe orderProbe
}

// An orderProbe identifies an ordered message by its sequence number. The zero value means none.
type orderProbe struct {
	seq       uint64
	sentAt    time.Duration
	timestamp fabric.Timestamp // zero until this member has delivered the message to itself
}

// An orderedProposal is a forwarded proposal that was sent with ordered delivery.
type orderedProposal struct {
	ticket    uint64
	to        fabric.MemberID
	seq       uint64
	timestamp fabric.Timestamp // zero until this member has delivered the proposal to itself
}

// flight is an ordered frame whose outcome is still unknown for some destinations.
type flight struct {
	send ordered.Send
	left int
}

// A ticket is the ID under which a port reports a frame as acknowledged or lost. Its two high bits
// encode the kind of frame. The caller's own tickets, such as those of snapshots, have neither bit
// set.
const (
	orderTicket    = 1 << 63
	proposalTicket = 1 << 62
	// appendTicket is the frame ID of all large appends. They can share one ID because the engine
	// only counts how many are in flight.
	appendTicket = orderTicket | proposalTicket
	// MaxTicket is the highest ID that the caller may give to a frame of its own.
	MaxTicket = proposalTicket - 1
)

func (o *order) init() { o.flights, o.notSent = map[uint64]*flight{}, map[string]uint64{} }

// views holds the arguments of BeginViews.
type views struct {
	cfg   barrier.Config
	saved []byte
}

// BeginViews makes this member take part in membership views and ordered delivery, as soon as its
// startup check for a disk rollback has ended. saved is the last value of Output.Save that was
// written to stable storage.
func (e *Engine) BeginViews(now ordered.Instant, cfg barrier.Config, saved []byte) error {
	e.begin(now)
	e.order.deferred = &views{cfg, saved}
	if e.rollback != nil && e.rollback.querying {
		_, err := e.newEndpoint()
		return err
	}
	return e.beginViews()
}

// newEndpoint creates the ordering endpoint from the arguments of BeginViews. It ignores the saved
// state of a rolled-back member, which may have lost view votes too.
func (e *Engine) newEndpoint() (*ordered.Endpoint, error) {
	ec, saved := e.cfg.Order, e.order.deferred.saved
	if ec.Settings.Config = e.order.deferred.cfg; e.rollback != nil && e.rollback.everRolledBack {
		ec.Settings.NewMember, saved = false, nil
	}
	// Disable lookahead, with which idle members promise in advance to send nothing. Raft messages
	// are answered at once, so every member is always about to send.
	ec.DisableLookahead = true
	return ordered.NewEndpoint(ec, saved, e.now)
}

func (e *Engine) beginViews() error {
	if e.order.deferred == nil {
		return nil
	}
	o, err := e.newEndpoint()
	e.order.deferred = nil
	if err != nil {
		return err
	}
	e.order.endpoint = o
	for _, p := range e.peers {
		e.updateOrderLink(p)
	}
	e.takeOrder()
	return nil
}

// endpointFor returns the ordering endpoint if inputs from p may be passed to it, and nil otherwise.
// A peer that is quarantined or does not use ordered delivery must appear dead to the endpoint,
// because views would otherwise wait for it.
//
// The endpoint is never told that an input came through a relay. A relay is an end-to-end
// connection, so members do not need to forward ordered frames for each other once it is up.
func (e *Engine) endpointFor(p *peer) *ordered.Endpoint {
	if e.order.endpoint == nil || p == nil || !p.features.Ordered || e.isQuarantined(p.id) {
		return nil
	}
	return e.order.endpoint
}

// updateOrderLink tells the ordering endpoint when p becomes reachable or unreachable.
func (e *Engine) updateOrderLink(p *peer) {
	up := p.features.Ordered && (p.reach.Reachable(false) || p.reach.Reachable(true))
	if o := e.order.endpoint; o != nil && up != p.orderUp {
		p.orderUp = up
		o.Link(e.now, p.id, up)
		e.takeOrder()
	}
}

// SetVoters passes the configuration that raft has applied to the ordering endpoint. mixed is true
// if some voter does not take part in ordered delivery.
func (e *Engine) SetVoters(now ordered.Instant, cfg barrier.Config, mixed bool) error {
	e.begin(now)
	e.order.mixed = mixed
	o := e.order.endpoint
	if o == nil || cfg.Epoch == 0 || cfg.Epoch == o.Barrier().Config().Epoch {
		return nil
	}
	err := o.SetConfig(e.now, cfg)
	e.takeOrder()
	return err
}

// takeOrder moves the ordering endpoint's pending output into the engine's output.
func (e *Engine) takeOrder() {
	o := e.order.endpoint
	if o == nil {
		return
	}
	for again := true; again; {
		a := o.Take(e.now)
		again = o.Deadline() <= e.now.Mono
		if a.Save != nil {
			e.out.Save = a.Save
		}
		e.out.Order = append(e.out.Order, a.Events...)
		e.noteDelivered(a.Events)
		e.out.Faults = append(e.out.Faults, a.Faults...)
		for i := range a.Sends {
			e.actions = append(e.actions, Action{Order: &a.Sends[i]})
		}
		if a.Publish {
			e.broadcast = true
		}
		for _, id := range a.PublishTo {
			if p := e.peer(id); p != nil && !p.paused && !a.Publish {
				e.rows.promptOn(p.route, id)
			}
		}
		e.confirmProbe(a.Events)
		e.confirmProposals(a.Events)
	}
}

// confirmProbe clears the probe once all members have delivered it or its view has ended.
func (e *Engine) confirmProbe(events []ordered.Event) {
	p, b := &e.order.probe, e.barrier()
	for i := range events {
		if v := &events[i]; v.View != nil {
			*p = orderProbe{}
		} else if v.From == b.Self() && v.Seq == p.seq {
			p.timestamp = v.Timestamp
		}
	}
	if !p.timestamp.IsZero() && !b.Safe().Before(p.timestamp) {
		*p = orderProbe{}
	}
}

// orderStalled reports whether some member has failed to deliver an ordered message for half of
// raft's election timeout, while the view has stayed the same. That happens if two members cannot
// reach each other, even through a relay, and no majority suspects either of them. Messages then
// bypass the order, so that raft's heartbeats arrive before its election timers fire.
func (e *Engine) orderStalled() bool {
	p := &e.order.probe
	return p.seq != 0 && e.now.Mono-p.sentAt > cmp.Or(e.cfg.RaftTimeout, time.Second)/2
}

// confirmProposals stops tracking the ordered proposals that all members have delivered, and
// schedules those that may be lost to be resent directly. The receiver discards duplicates.
//
// A proposal may be lost when the view changes, because its sender or receiver can be excluded. It
// may also be lost while the link between the two is down, because frames that a third member has
// forwarded are not passed to raft. While the order is stalled, it may wait indefinitely.
func (e *Engine) confirmProposals(events []ordered.Event) {
	o := &e.order
	if len(o.unconfirmed) == 0 {
		return
	}
	b, viewChanged := e.barrier(), false
	for i := range events {
		v := &events[i]
		viewChanged = viewChanged || v.View != nil
		if v.From != b.Self() {
			continue
		}
		if k, ok := slices.BinarySearchFunc(o.unconfirmed, v.Seq, func(p orderedProposal, seq uint64) int { return cmp.Compare(p.seq, seq) }); ok {
			o.unconfirmed[k].timestamp = v.Timestamp
		}
	}
	for safe := b.Safe(); len(o.unconfirmed) > 0; o.unconfirmed = o.unconfirmed[1:] {
		p := &o.unconfirmed[0]
		lost := viewChanged || b.Wedged() || !b.Linked(p.to) || e.orderStalled()
		if !lost && (p.timestamp.IsZero() || safe.Before(p.timestamp)) {
			return
		}
		e.proposals.settled(p.ticket, lost)
	}
}

// splitOrder assigns an ID (ticket) to an ordered frame and groups its destinations by port. lost
// lists the destinations that no port reaches.
func (e *Engine) splitOrder(s *ordered.Send) (out []Delivery, ticket uint64, lost []fabric.MemberID) {
	e.order.ticket++
	ticket = e.order.ticket | orderTicket
	e.order.flights[ticket] = &flight{*s, len(s.To)}
	by := make([][]fabric.MemberID, len(e.cfg.Ports))
	for _, to := range s.To {
		port := reach.None
		if p := e.peer(to); p != nil && !p.paused && p.route != reach.None {
			port = p.reach.RouteFor(len(s.Body))
		}
		if port == reach.None {
			lost = append(lost, to)
		} else {
			by[port] = append(by[port], to)
		}
	}
	for port, to := range by {
		if len(to) > 0 {
			out = append(out, Delivery{port, to})
		}
	}
	return out, ticket, lost
}

// AgreedFrame processes a received frame that must be delivered in total order (fabric.ClassAgreed
// or fabric.ClassSafe). It retains the frame's body.
func (e *Engine) AgreedFrame(now ordered.Instant, from fabric.MemberID, f *fabric.Frame) {
	e.begin(now)
	if o := e.endpointFor(e.peer(from)); o != nil {
		_ = o.Frame(e.now, from, f, true) // Output.Faults reports the error.
		e.wakeLinks()
		e.takeOrder()
	}
}

// heardEvery limits how often the arrival of frames from a peer is reported to the failure
// detectors. The arrival of the peer's state updates is reported separately.
const heardEvery = 2 * time.Millisecond

// Heard records that frames have arrived from a peer, which is a sign of life. latest is the
// highest timestamp of the unordered frames among them. direct is false if they came through a relay.
func (e *Engine) Heard(now ordered.Instant, from fabric.MemberID, latest fabric.Timestamp, direct bool) {
	e.begin(now)
	p := e.peer(from)
	if p == nil || e.isQuarantined(from) {
		return
	}
	o := e.endpointFor(p)
	if o != nil && !latest.IsZero() && o.ObserveTimestamp(e.now, latest) != nil {
		e.order.skewed++
	}
	if !direct || p.heardAt != 0 && e.now.Mono-p.heardAt < heardEvery {
		return
	}
	p.heardAt = e.now.Mono
	e.router.Heard(e.now.Mono, from)
	e.takeRouter()
	if o != nil {
		if o.Heard(e.now, from); !o.Idle() {
			e.takeOrder()
		}
	}
}

// Saved records that Output.Save has been written to stable storage.
func (e *Engine) Saved(now ordered.Instant) {
	e.begin(now)
	if o := e.order.endpoint; o != nil {
		o.Saved(e.now)
		e.takeOrder()
	}
}

// SetFull records whether the caller's queue for ordered deliveries is full.
func (e *Engine) SetFull(now ordered.Instant, full bool) {
	e.begin(now)
	if o := e.order.endpoint; o != nil {
		o.SetFull(e.now, full)
		e.takeOrder()
	}
}

// sendOrdered sends m with ordered delivery if that is possible, and reports whether it did.
func (e *Engine) sendOrdered(p *peer, m *raftpb.Message) bool {
	o := &e.order
	if o.endpoint == nil {
		return false
	}
	bypass := func(reason string) bool {
		o.notSent[reason]++
		return false
	}
	v, member := e.barrier().View()
	size, _ := wire.MaxSize(m)
	switch {
	case o.mixed:
		return bypass("mixed")
	case !member:
		return bypass("no-view")
	case !p.features.Ordered || !slices.ContainsFunc(v.Members, func(i barrier.Instance) bool { return i.Member == p.id }):
		return bypass("addressee")
	case !e.barrier().CanSend():
		return bypass("view-changes")
	case e.orderStalled():
		return bypass("stalled")
	case size+agreedOverhead > e.cfg.Ports[e.stream].MaxFrame:
		return bypass("too-large")
	}
	var ticket uint64
	var header wire.ProposalHeader
	if m.GetType() == raftpb.MsgProp {
		ticket, header = e.proposals.keep(e, p, m)
	}
	seq, err := e.sendAgreed(fabric.ClassAgreed, wire.AppendOrdered(nil, m, header))
	if err != nil {
		// Stop tracking this copy. The caller sends the proposal directly, under a new number.
		e.proposals.settled(ticket, false)
		return bypass(notSentReason(err))
	}
	if ticket != 0 {
		e.proposals.markSent(ticket)
		o.unconfirmed = append(o.unconfirmed, orderedProposal{ticket: ticket, to: p.id, seq: seq})
	}
	if o.probe.seq == 0 {
		o.probe = orderProbe{seq: seq, sentAt: e.now.Mono}
	}
	o.sent++
	return true
}

// SendAgreed queues a frame for delivery in total order (fabric.ClassAgreed or fabric.ClassSafe),
// and retains body. The next Advance sends it. SendAgreed must not be called while Endpoint returns
// nil.
func (e *Engine) SendAgreed(now ordered.Instant, class fabric.Class, body []byte) error {
	e.begin(now)
	_, err := e.sendAgreed(class, body)
	return err
}

func (e *Engine) sendAgreed(class fabric.Class, body []byte) (seq uint64, err error) {
	generation := e.barrier().Self().Generation
	seq, err = e.order.endpoint.Send(e.now, class, body)
	if err == nil {
		e.note(audit.Fact{Kind: audit.Frames, Member: e.cfg.Self, Term: uint64(generation), Number: seq, Data: body})
		e.wakeLinks()
	}
	return seq, err
}

// agreedOverhead bounds the bytes that ordered delivery adds to an encoded message.
const agreedOverhead = 64 + binary.MaxVarintLen32 + wire.ProposalHeaderLen

func notSentReason(err error) string {
	switch {
	case errors.Is(err, barrier.ErrWedged):
		return "view-changes"
	case errors.Is(err, ordered.ErrWindowFull):
		return "window"
	}
	return "other"
}

// OrderCounts returns the number of messages that were sent with ordered delivery, the number of
// those that were not, by reason, and the number of peer timestamps that were too far ahead of the
// local clock.
func (e *Engine) OrderCounts() (sent uint64, notSent map[string]uint64, ahead uint64) {
	return e.order.sent, e.order.notSent, e.order.skewed
}
