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
	"github.com/raftdv/dv/fabric/mesh/reach"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/ordered"
)

// Order is the state of ordered delivery, which begins with Engine.BeginViews. Raft messages between
// the members of a view are then delivered to all of them in one order. A message that cannot be
// sent in that order, for example during a view change, goes directly to its destination and is
// counted, so raft stays available without a view. See docs/decisions/0006-order-and-relays.md.
type Order struct {
	*env
	prepared *views        // arguments of BeginViews, kept until the endpoint is started
	mixed    bool          // some voter lacks ordered delivery, so it is suspended
	linked   perPeer[bool] // the endpoint was told that the peer is reachable

	flights    map[uint64]*flight // by ticket
	lastTicket uint64

	// unconfirmed holds the ordered proposals that may not have been delivered yet, oldest first.
	unconfirmed []orderedProposal
	outcomes    []proposalOutcome // buffer for orderOutput.proposals
	// probe is one ordered message of this member that may not have been delivered everywhere yet.
	// Its age shows whether the order makes progress.
	probe orderProbe

	// See Counts.
	sent    uint64
	notSent map[string]uint64
	skewed  uint64
}

// views holds the arguments of BeginViews.
type views struct {
	cfg   barrier.Config
	saved []byte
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

func newOrder(env *env) *Order {
	return &Order{env: env, flights: map[uint64]*flight{}, notSent: map[string]uint64{}}
}

// Counts returns the number of messages that were sent with ordered delivery, the number of those
// that were not, by reason, and the number of peer timestamps that were too far ahead of the local
// clock.
func (o *Order) Counts() (sent uint64, notSent map[string]uint64, ahead uint64) {
	return o.sent, o.notSent, o.skewed
}

func (o *Order) removePeer(id fabric.MemberID) { o.linked.remove(id) }

func (o *Order) prepare(cfg barrier.Config, saved []byte) {
	o.prepared = &views{cfg: cfg, saved: saved}
}

// newEndpoint creates an endpoint from the arguments of prepare.
func (o *Order) newEndpoint(rolledBack bool) (*ordered.Endpoint, error) {
	cfg := o.cfg.Order
	cfg.Settings.Config = o.prepared.cfg

	// A rolled-back member may have lost its votes on views too.
	saved := o.prepared.saved
	if rolledBack {
		cfg.Settings.NewMember = false
		saved = nil
	}

	// With lookahead, idle members promise in advance to send nothing. Raft messages are answered at
	// once, so every member is always about to send.
	cfg.DisableLookahead = true
	return ordered.NewEndpoint(cfg, saved, o.instant)
}

// start starts the endpoint if prepare was called.
func (o *Order) start(rolledBack bool) (started bool, err error) {
	if o.prepared == nil {
		return false, nil
	}

	endpoint, err := o.newEndpoint(rolledBack)
	o.prepared = nil
	if err != nil {
		return false, err
	}
	o.endpoint = endpoint
	return true, nil
}

// includes reports whether there is an endpoint and inputs from p, which may be nil, may be passed
// to it. A peer that is quarantined or does not use ordered delivery must appear dead to the
// endpoint, because views would otherwise wait for it.
//
// The endpoint is never told that an input came through a relay. A relay is an end-to-end
// connection, so members do not need to forward ordered frames for each other once it is up.
func (o *Order) includes(p *peer) bool {
	if o.endpoint == nil || p == nil {
		return false
	}
	return p.features.Ordered && !o.peers.isQuarantined(p.id)
}

// updateLink tells the endpoint if p has become reachable or unreachable.
func (o *Order) updateLink(p *peer) (changed bool) {
	up := p.features.Ordered && (p.reach.Reachable(false) || p.reach.Reachable(true))
	linked := o.linked.of(p.id)
	if o.endpoint == nil || up == *linked {
		return false
	}

	*linked = up
	o.endpoint.Link(o.instant, p.id, up)
	return true
}

func (o *Order) setVoters(cfg barrier.Config, mixed bool) (changed bool, err error) {
	o.mixed = mixed
	if o.endpoint == nil || cfg.Epoch == 0 || cfg.Epoch == o.endpoint.Barrier().Config().Epoch {
		return false, nil
	}
	return true, o.endpoint.SetConfig(o.instant, cfg)
}

// observeTimestamp passes the timestamp of an unordered frame to the endpoint's clock.
func (o *Order) observeTimestamp(p *peer, stamp fabric.Timestamp) {
	if !o.includes(p) || stamp.IsZero() {
		return
	}
	if err := o.endpoint.ObserveTimestamp(o.instant, stamp); err != nil {
		o.skewed++
	}
}

// orderOutput is the part of the endpoint's output that concerns other features. It is valid until
// the next call of take.
type orderOutput struct {
	events    []ordered.Event
	proposals []proposalOutcome
	more      bool // take must be called again
}

// A proposalOutcome says that all members have delivered an ordered proposal, or that it may be lost.
type proposalOutcome struct {
	ticket uint64
	lost   bool
}

// take moves the endpoint's pending output to the engine's output and outbox.
func (o *Order) take() orderOutput {
	out := o.endpoint.Take(o.instant)
	more := o.endpoint.Deadline() <= o.now

	if out.Save != nil {
		o.out.Save = out.Save
	}
	o.out.Order = append(o.out.Order, out.Events...)
	o.out.Faults = append(o.out.Faults, out.Faults...)

	for i := range out.Sends {
		o.outbox.queue(Action{Order: &out.Sends[i]})
	}
	if out.Publish {
		o.outbox.broadcast = true
	} else {
		for _, id := range out.PublishTo {
			if p := o.peers.get(id); p != nil && !p.paused {
				o.outbox.sendRow(p)
			}
		}
	}

	// The probe comes first, because it determines whether the proposals are stalled.
	o.confirmProbe(out.Events)
	return orderOutput{events: out.Events, proposals: o.confirmProposals(out.Events), more: more}
}

// deliveredByAll reports whether all members have delivered the message with the given timestamp,
// which is zero if it is not known yet.
func (o *Order) deliveredByAll(stamp fabric.Timestamp) bool {
	return !stamp.IsZero() && !o.endpoint.Barrier().Safe().Before(stamp)
}

// confirmProbe clears the probe once all members have delivered it or its view has ended.
func (o *Order) confirmProbe(events []ordered.Event) {
	for i := range events {
		switch event := &events[i]; {
		case event.View != nil:
			o.probe = orderProbe{}
		case event.From == o.endpoint.Barrier().Self() && event.Seq == o.probe.seq:
			o.probe.timestamp = event.Timestamp
		}
	}

	if o.deliveredByAll(o.probe.timestamp) {
		o.probe = orderProbe{}
	}
}

// stalled reports whether some member has failed to deliver an ordered message for half of raft's
// election timeout, while the view has stayed the same. That happens if two members cannot reach
// each other, even through a relay, and no majority suspects either of them. Messages then bypass
// the order, so that raft's heartbeats arrive before its election timers fire.
func (o *Order) stalled() bool {
	return o.probe.seq != 0 && o.now-o.probe.sentAt > cmp.Or(o.cfg.RaftTimeout, time.Second)/2
}

// confirmProposals removes and returns the ordered proposals that all members have delivered, and
// those that may be lost. The latter are resent directly, and the receiver discards duplicates.
func (o *Order) confirmProposals(events []ordered.Event) []proposalOutcome {
	if len(o.unconfirmed) == 0 {
		return nil
	}

	b := o.endpoint.Barrier()
	bySeq := func(p orderedProposal, seq uint64) int { return cmp.Compare(p.seq, seq) }
	viewChanged := false
	for i := range events {
		event := &events[i]
		if event.View != nil {
			viewChanged = true
		}
		if event.From != b.Self() {
			continue
		}
		if k, found := slices.BinarySearchFunc(o.unconfirmed, event.Seq, bySeq); found {
			o.unconfirmed[k].timestamp = event.Timestamp
		}
	}

	// A view change can exclude the sender or the receiver, and a stall can last indefinitely.
	interrupted := viewChanged || b.Wedged() || o.stalled()

	o.outcomes = o.outcomes[:0]
	for _, p := range o.unconfirmed {
		// Without a link, a third member may forward the frame, but then it is not passed to raft.
		lost := interrupted || !b.Linked(p.to)
		if !lost && !o.deliveredByAll(p.timestamp) {
			break
		}
		o.outcomes = append(o.outcomes, proposalOutcome{ticket: p.ticket, lost: lost})
	}
	o.unconfirmed = o.unconfirmed[len(o.outcomes):]
	return o.outcomes
}

// assignPorts fills in the ticket and the deliveries of an action that holds an ordered frame. It
// returns the destinations that no port reaches.
func (o *Order) assignPorts(a *Action) (unreachable []fabric.MemberID) {
	o.lastTicket++
	a.Ticket = wire.OrderTickets.Ticket(o.lastTicket)
	o.flights[a.Ticket] = &flight{send: *a.Order, left: len(a.Order.To)}

	byPort := make([][]fabric.MemberID, len(o.cfg.Ports))
	for _, to := range a.Order.To {
		port := reach.None
		if p := o.peers.get(to); p != nil && !p.paused {
			port = p.reach.RouteFor(len(a.Order.Body))
		}

		if port == reach.None {
			unreachable = append(unreachable, to)
		} else {
			byPort[port] = append(byPort[port], to)
		}
	}

	for port, to := range byPort {
		if len(to) > 0 {
			a.Deliveries = append(a.Deliveries, Delivery{Port: port, To: to})
		}
	}
	return unreachable
}

// settled records the outcome of an ordered frame at one destination, and reports whether the ticket
// is known.
func (o *Order) settled(to fabric.MemberID, ticket uint64, lost bool) (known bool) {
	f := o.flights[ticket]
	if f == nil {
		return false
	}

	f.left--
	if f.left == 0 {
		delete(o.flights, ticket)
	}
	if lost {
		o.endpoint.Lost(o.instant, to, f.send)
	}
	return true
}

// agreedOverhead bounds the bytes that ordered delivery adds to an encoded message.
const agreedOverhead = 64 + binary.MaxVarintLen32 + wire.ProposalHeaderLen

// obstacle returns the reason why the endpoint cannot carry m to p, or "" if it can.
func (o *Order) obstacle(p *peer, m *raftpb.Message) string {
	b := o.endpoint.Barrier()
	view, inView := b.View()
	isPeer := func(i barrier.Instance) bool { return i.Member == p.id }
	size, _ := wire.MaxSize(m)

	switch {
	case o.mixed:
		return "mixed"
	case !inView:
		return "no-view"
	case !p.features.Ordered || !slices.ContainsFunc(view.Members, isPeer):
		return "addressee"
	case !b.CanSend():
		return "view-changes"
	case o.stalled():
		return "stalled"
	case size+agreedOverhead > o.maxFrame:
		return "too-large"
	}
	return ""
}

func notSentReason(err error) string {
	switch {
	case errors.Is(err, barrier.ErrWedged):
		return "view-changes"
	case errors.Is(err, ordered.ErrWindowFull):
		return "window"
	}
	return "other"
}

// bypassed counts a raft message that was sent without ordered delivery.
func (o *Order) bypassed(reason string) {
	o.notSent[reason]++
}

// messageSent records that the endpoint has taken a raft message for p. ticket is nonzero if the
// message is a proposal that must be resent if it is lost.
func (o *Order) messageSent(p *peer, seq, ticket uint64) {
	o.sent++
	if ticket != 0 {
		o.unconfirmed = append(o.unconfirmed, orderedProposal{ticket: ticket, to: p.id, seq: seq})
	}
	if o.probe.seq == 0 {
		o.probe = orderProbe{seq: seq, sentAt: o.now}
	}
}
