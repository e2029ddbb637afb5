package engine

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/orderlog"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/network/reach"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// Order is the state of ordered delivery, which begins with Engine.BeginViews. Between the members of
// a view, every append, vote request and leadership transfer is then delivered to all of them in one
// order. See docs/design/order.md#turns.
//
// This file runs the endpoint. order_send.go decides which messages wait for the order and which
// bypass it, and order_deliver.go records what was delivered.
type Order struct {
	*env
	prepared *views        // arguments of BeginViews, kept until the endpoint is started
	mixed    bool          // some voter lacks ordered delivery, so it is suspended
	linked   perPeer[bool] // the endpoint was told that the peer is reachable

	flights    map[uint64]*flight // by ticket
	lastTicket uint64

	sharer appendSharer
	orderSender
	orderReceiver
}

// views holds the arguments of BeginViews.
type views struct {
	cfg   viewchange.Config
	saved []byte
}

// flight is an ordered frame whose outcome is still unknown for some destinations.
type flight struct {
	send endpoint.Send
	left int
}

func newOrder(env *env) *Order {
	o := &Order{env: env, flights: map[uint64]*flight{}}
	o.notSent = map[BypassReason]uint64{}
	o.log = orderlog.New()
	return o
}

func (o *Order) removePeer(id fabric.MemberID) {
	o.linked.remove(id)
	o.lastLarge.remove(id)
	o.sharer.byPeer.remove(id)
	o.compared.remove(id)
}

func (o *Order) prepare(cfg viewchange.Config, saved []byte) {
	o.prepared = &views{cfg: cfg, saved: saved}
}

// newEndpoint creates an endpoint from the arguments of prepare.
func (o *Order) newEndpoint(rolledBack bool) (*endpoint.Endpoint, error) {
	cfg := o.cfg.Order
	cfg.Settings.Config = o.prepared.cfg
	cfg.Turns = true

	// A receiver admits up to the maximum, and hears late what the other receivers have.
	cfg.Window = endpoint.MaxWindow / 2
	cfg.WindowBytes = endpoint.MaxWindowBytes / 2

	// A rolled-back member may have lost its votes on views too.
	saved := o.prepared.saved
	if rolledBack {
		cfg.Settings.NewMember = false
		saved = nil
	}
	return endpoint.New(cfg, saved, o.instant)
}

// start starts the endpoint if prepare was called.
func (o *Order) start(rolledBack bool) (started bool, err error) {
	if o.prepared == nil {
		return false, nil
	}

	created, err := o.newEndpoint(rolledBack)
	o.prepared = nil
	if err != nil {
		return false, err
	}
	o.endpoint = created
	return true, nil
}

// includes reports whether there is an endpoint and inputs from p, which may be nil, may be passed
// to it. A peer that is excluded or does not use ordered delivery must appear dead to the
// endpoint, because views would otherwise wait for it.
//
// The endpoint is never told that an input came through a relay, which is an end-to-end connection.
func (o *Order) includes(p *peer) bool {
	if o.endpoint == nil || p == nil {
		return false
	}
	return p.features.Ordered && !p.barred
}

// updateLink tells the endpoint if p has become reachable or unreachable.
func (o *Order) updateLink(p *peer) (changed bool) {
	hasLink := p.reach.Reachable(false) || p.reach.Reachable(true)
	up := p.features.Ordered && hasLink && !p.reach.IsSilent()
	linked := o.linked.of(p.id)
	if o.endpoint == nil || up == *linked {
		return false
	}

	*linked = up
	o.endpoint.Link(o.instant, p.id, up)
	return true
}

// routeChanged retransmits the frames that may have been lost on the former route to p.
func (o *Order) routeChanged(p *peer) {
	if o.includes(p) {
		o.endpoint.Rerouted(o.instant, p.id)
	}
}

// electionEvent passes on what the arbiter has found. It notices a failed leader within
// milliseconds, whereas the endpoint waits for three idle heartbeats.
func (o *Order) electionEvent(event *election.Event) {
	// A member that is suspected for another reason is still heard, and does not hold up the order.
	if o.endpoint != nil && event.IsSilence() {
		o.endpoint.Suspect(o.instant, event.Member)
	}
}

// updateLeader tells the endpoint which leader the arbiter trusts. All messages of a leader outside the
// view would bypass the order. But a candidate must be able to expel a leader that it suspects, because
// one that cannot receive grants no turn.
func (o *Order) updateLeader() {
	if o.arbiter != nil {
		o.endpoint.SetLeader(o.instant, o.arbiter.TrustedLeader())
	}
}

// gone records that a peer's process has exited.
func (o *Order) gone(id fabric.MemberID) {
	if o.endpoint != nil {
		o.endpoint.Suspect(o.instant, id)
	}
}

func (o *Order) setVoters(cfg viewchange.Config, mixed bool) (changed bool, err error) {
	changed = mixed != o.mixed
	o.mixed = mixed
	if o.endpoint == nil || cfg.Epoch == 0 || cfg.Epoch == o.endpoint.ViewChange().Config().Epoch {
		return changed, nil
	}
	return true, o.endpoint.SetConfig(o.instant, cfg)
}

// orderOutput is the part of the output of ordered delivery that concerns other features.
type orderOutput struct {
	// sent lists this member's new frames, and events the deliveries and views.
	sent   []sentFrame
	events []endpoint.Event
	hashes []audit.Hash // of the bodies of events, or zero for a view
	// direct lists messages that had been waiting for the order, and must now be sent without it.
	direct []*raftpb.Message
	// missed lists the peers that may have missed ordered messages of this member.
	missed []fabric.MemberID
	more   bool // take must be called again
}

// take sends what may be sent, and moves the endpoint's pending output to the engine's output and
// outbox. The result is valid until the next call.
func (o *Order) take() *orderOutput {
	o.result = orderOutput{hashes: o.result.hashes[:0]}

	// The arbiter reports no event when a suspicion ends, and none at all while elections are off.
	o.updateLeader()

	// If the last input has installed a view, its event must be processed first.
	if o.knowsView() {
		o.flush()
	}
	o.result.sent = o.sentFrames
	o.sentFrames = nil

	out := o.endpoint.Take(o.instant)
	o.result.events = out.Events
	o.result.more = o.endpoint.Deadline() <= o.now

	if out.Save != nil {
		o.out.Save = out.Save
	}
	o.out.Order = append(o.out.Order, out.Events...)
	o.out.Faults = append(o.out.Faults, out.Faults...)
	for i := range out.Sends {
		o.outbox.queue(Action{Order: &out.Sends[i]})
	}
	o.scheduleRows(&out)

	for i := range out.Events {
		var content audit.Hash
		if installed := out.Events[i].View; installed != nil {
			o.log.Install(o.now, installed)
			o.viewChanged(installed)
			o.result.more = true // Messages may have been waiting for this view.
		} else {
			content = o.deliver(&out.Events[i])
		}
		o.result.hashes = append(o.result.hashes, content)
	}
	o.confirm()
	return &o.result
}

// knowsView reports whether o.view is up to date.
func (o *Order) knowsView() bool {
	v, member := o.endpoint.ViewChange().View()
	if !member {
		return o.view == nil
	}
	return o.view == v
}

func (o *Order) scheduleRows(out *endpoint.Actions) {
	if out.Publish {
		o.outbox.broadcast = true
		return
	}

	// Nothing waits for a receipt. It usually shares a row with raft's ack, which follows soon.
	for _, id := range out.PublishTo {
		if p := o.peers.get(id); p != nil && !p.paused && p.hasRoute() {
			o.outbox.rows.addLate(o.now, p.route(), id)
		}
	}
}

// assignPorts fills in the ticket, the lane and the deliveries of an action that holds an ordered
// frame. It returns the destinations that no port reaches.
func (o *Order) assignPorts(a *Action) (unreachable []fabric.MemberID) {
	o.lastTicket++
	a.Ticket = wire.OrderTickets.Ticket(o.lastTicket)
	o.flights[a.Ticket] = &flight{send: *a.Order, left: len(a.Order.To)}

	// Every member waits for the frame that opens a turn, so that frame must not queue behind the
	// appends with which one of them catches up. Neither must a view, which has no sequence number.
	a.Lane = fabric.LaneAppend
	if a.Order.Stream == 0 || a.Order.Timestamp == o.turn {
		a.Lane = fabric.LaneControl
	}

	for _, to := range a.Order.To {
		port := reach.None
		if p := o.peers.get(to); p != nil && !p.paused {
			port = p.reach.RouteFor(len(a.Order.Body))
		}
		if port == reach.None {
			unreachable = append(unreachable, to)
			continue
		}

		i := slices.IndexFunc(a.Deliveries, func(d Delivery) bool { return d.Port == port })
		if i < 0 {
			i = len(a.Deliveries)
			a.Deliveries = append(a.Deliveries, Delivery{Port: port, To: make([]fabric.MemberID, 0, len(a.Order.To))})
		}
		a.Deliveries[i].To = append(a.Deliveries[i].To, to)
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
	} else {
		o.endpoint.Acked(to, &f.send)
	}
	return true
}
