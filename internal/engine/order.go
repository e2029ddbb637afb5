package engine

import (
	"errors"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/audit"
	"github.com/raftdv/dv/internal/wire"
	"github.com/raftdv/dv/ordered"
)

// order is this member's part in views and in the agreed order (protocol §4). Raft never waits for
// any of it.
type order struct {
	endpoint *ordered.Endpoint // nil: this member takes part in no view
	grown    bool              // the endpoint knows that this member is not young any more
	mixed    bool              // some voter takes no part: nothing is sent in agreed order
	flights  map[uint64]*flight
	ticket   uint64
	// Sent counts messages that were sent in agreed order, notSent those that could not be, by reason.
	sent    uint64
	notSent map[string]uint64
	waits   *views // until nothing is asked any more
	ahead   uint64 // stamps of peers that were too far ahead of this member's clock
}

// flight is an agreed frame that not all destinations have settled.
type flight struct {
	send ordered.Send
	left int
}

// The two high bits of a ticket say what it is of. Those of snapshots are the caller's, and have neither.
const (
	orderTicket    = 1 << 63
	proposalTicket = 1 << 62
	// appendTicket marks frames with many entries. They need no names: what counts is how many there are.
	appendTicket = orderTicket | proposalTicket
	// MaxTicket bounds the tickets that a caller may use.
	MaxTicket = proposalTicket - 1
)

func (o *order) init() { o.flights, o.notSent = map[uint64]*flight{}, map[string]uint64{} }

// views are what this member begins with.
type views struct {
	cfg   barrier.Config
	saved []byte
}

// BeginViews has this member take part in views from now on, or as soon as it may vote on them. saved are its votes, as they were saved last.
func (e *Engine) BeginViews(now ordered.Instant, cfg barrier.Config, saved []byte) error {
	e.begin(now)
	e.order.waits = &views{cfg, saved}
	if e.disk != nil && e.disk.asking {
		_, err := e.newEndpoint()
		return err
	}
	return e.beginViews()
}

// electionFirst is how long the view waits when a member has failed. If that was the leader, clients wait for the election
// and for nothing else, and the votes of both would compete for the same disks and processors.
const electionFirst = 20 * time.Millisecond

// newEndpoint makes the endpoint of the views that wait. Who came back with less may have forgotten votes on views, too.
func (e *Engine) newEndpoint() (*ordered.Endpoint, error) {
	ec, saved := e.cfg.Order, e.order.waits.saved
	if ec.Settings.Config = e.order.waits.cfg; e.disk != nil && e.disk.forgot {
		ec.Settings.NewMember, saved = false, nil
	}
	ec.DisableLookahead = true // raft does not wait for this order, and stamps should tell when something was sent
	if e.arbiter != nil && !e.cfg.Agreed {
		ec.ExcludeAfter = electionFirst
	}
	return ordered.NewEndpoint(ec, saved, e.now)
}

func (e *Engine) beginViews() error {
	if e.order.waits == nil {
		return nil
	}
	o, err := e.newEndpoint()
	e.order.waits = nil
	if err != nil {
		return err
	}
	e.order.endpoint = o
	for _, p := range e.peers {
		if p.reach.Reached(false) {
			o.Link(e.now, p.id, true)
		}
		if p.reach.Reached(true) {
			o.Relay(e.now, p.id, true)
		}
	}
	e.act()
	return nil
}

// SetVoters takes the configuration that raft has applied. mixed: some voter takes no part in the agreed order.
func (e *Engine) SetVoters(now ordered.Instant, cfg barrier.Config, mixed bool) error {
	e.begin(now)
	e.order.mixed = mixed
	o := e.order.endpoint
	if o == nil || cfg.Epoch == 0 || cfg.Epoch == o.Barrier().Config().Epoch {
		return nil
	}
	err := o.SetConfig(e.now, cfg)
	e.act()
	return err
}

// act takes what the endpoint wants done after an input.
func (e *Engine) act() {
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
			e.news = true
		}
		for _, id := range a.PublishTo {
			if p := e.peer(id); p != nil && !p.paused && !a.Publish {
				e.rows.promptOn(p.route, id)
			}
		}
		e.links()
	}
}

// links tells peers' reach what is new about links.
func (e *Engine) links() {
	b := e.barrier()
	for _, p := range e.peers {
		if p.stirs == b.Revision() && p.stirs != 0 {
			continue
		}
		l := link{direct: b.Linked(p.id)}
		l.detour = !l.direct && len(b.Relays(p.id)) > 0
		if l != p.link || p.stirs == 0 {
			p.reach.Heard(e.now.Mono+1, l.direct, l.detour)
			e.out.Links = append(e.out.Links, p.id)
			e.advancePeer(p)
		}
		p.stirs, p.link = b.Revision(), l
	}
}

// sendsOrder gives an agreed frame to those that it is for, by the ports that they are reached by.
func (e *Engine) splitOrder(s *ordered.Send) (out []Delivery, ticket uint64, lost []fabric.MemberID) {
	e.order.ticket++
	ticket = e.order.ticket | orderTicket
	e.order.flights[ticket] = &flight{*s, len(s.To)}
	by := make([][]fabric.MemberID, len(e.cfg.Ports))
	for _, to := range s.To {
		port := None
		if p := e.peer(to); p != nil && !p.paused && p.route != None {
			port = p.reach.For(len(s.Body))
		}
		if port == None {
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

// AgreedFrame takes a frame of class agreed or safe; its body is kept. direct: it came by no relay.
func (e *Engine) AgreedFrame(now ordered.Instant, from fabric.MemberID, f *fabric.Frame, direct bool) {
	e.begin(now)
	if o := e.order.endpoint; o != nil && !e.isHeld(from) {
		_ = o.Frame(e.now, from, f, direct) // Output.Faults says it
		e.act()
	}
}

// signEvery bounds how often frames of a peer count as signs of life: rows are, too.
const signEvery = 2 * time.Millisecond

// Heard takes the latest stamp of frames of other classes; direct: they came by no relay, and are a sign of life.
func (e *Engine) Heard(now ordered.Instant, from fabric.MemberID, latest fabric.Timestamp, direct bool) {
	e.begin(now)
	o, p := e.order.endpoint, e.peer(from)
	if o == nil || p == nil || e.isHeld(from) {
		return
	}
	if !latest.IsZero() && o.ObserveTimestamp(e.now, latest) != nil {
		e.order.ahead++
	}
	if direct && (p.signAt == 0 || e.now.Mono-p.signAt >= signEvery) {
		p.signAt = e.now.Mono
		o.Heard(e.now, from)
		if !o.Idle() {
			e.act()
		}
	}
}

// Saved: Output.Save is on stable storage.
func (e *Engine) Saved(now ordered.Instant) {
	e.begin(now)
	if o := e.order.endpoint; o != nil {
		o.Saved(e.now)
		e.act()
	}
}

// SetFull says whether there is no room for further deliveries of the agreed order.
func (e *Engine) SetFull(now ordered.Instant, full bool) {
	e.begin(now)
	if o := e.order.endpoint; o != nil {
		o.SetFull(e.now, full)
		e.act()
	}
}

// decides reports whether m decides elections: a copy belongs into the agreed order, so that all members
// can tell the same story of an election.
func decides(m *raftpb.Message) bool {
	switch m.GetType() {
	case raftpb.MsgPreVote, raftpb.MsgPreVoteResp, raftpb.MsgVote, raftpb.MsgVoteResp, raftpb.MsgTimeoutNow:
		return true
	}
	return false
}

// agree sends m in the agreed order, if it can be.
func (e *Engine) agree(m *raftpb.Message, isCopy bool) bool {
	o := &e.order
	refuse := func(why string) bool {
		o.notSent[why]++
		return false
	}
	if o.mixed {
		return refuse("stock")
	}
	body := wire.AppendAgreed(nil, m, isCopy)
	if len(body)+agreedOverhead > e.cfg.Ports[e.stream].MaxFrame {
		return refuse("too-large")
	}
	if err := e.SendAgreed(e.now, fabric.ClassAgreed, body); err != nil {
		return refuse(notSentReason(err))
	}
	o.sent++
	return true
}

// SendAgreed sends a frame of class agreed or safe with the next Advance, and keeps its body. There has to be an Endpoint.
func (e *Engine) SendAgreed(now ordered.Instant, class fabric.Class, body []byte) error {
	e.begin(now)
	generation := e.barrier().Self().Generation
	seq, err := e.order.endpoint.Send(e.now, class, body)
	if err == nil {
		e.note(audit.Fact{Kind: audit.Frames, Member: e.cfg.Self, Term: uint64(generation), Number: seq, Data: body})
	}
	return err
}

// agreedOverhead is what package ordered adds to a body at most.
const agreedOverhead = 64

func notSentReason(err error) string {
	switch {
	case errors.Is(err, barrier.ErrNotMember):
		return "no-view"
	case errors.Is(err, barrier.ErrWedged):
		return "view-changes"
	case errors.Is(err, ordered.ErrWindowFull):
		return "window"
	}
	return "other"
}

// OrderCounts counts what was sent in the agreed order, what could not be, by reason, and the stamps of peers
// that were too far ahead of this member's clock.
func (e *Engine) OrderCounts() (sent uint64, notSent map[string]uint64, ahead uint64) {
	return e.order.sent, e.order.notSent, e.order.ahead
}
