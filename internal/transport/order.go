package transport

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/transport/metrics"
	"github.com/raftdv/dv/ordered"
	"github.com/raftdv/dv/raftdv/status"
)

// Delivery selects how raft messages reach their destinations.
type Delivery uint8

const (
	// DeliveryDirect sends each message to its destination at once. Members do not run the group
	// membership protocol of DeliveryOrdered, and do not write Config.ViewFile. It is the zero
	// value.
	DeliveryDirect Delivery = iota
	// DeliveryOrdered delivers all raft messages except snapshots to all voters in one global order,
	// which costs at least one more round trip for each message. It takes effect when all voters have
	// it enabled. Messages bypass the order while there is no view or the view is changing, and when
	// they are sent to or by a learner. status.Order.NotSent counts them.
	DeliveryOrdered
)

var deliveryNames = [...]string{"direct", "ordered"}

// String returns the name of the delivery mode, as accepted by ParseDelivery.
func (d Delivery) String() string {
	if int(d) < len(deliveryNames) {
		return deliveryNames[d]
	}
	return fmt.Sprintf("delivery(%d)", uint8(d))
}

// ParseDelivery is the inverse of String.
func ParseDelivery(s string) (Delivery, error) {
	if i := slices.Index(deliveryNames[:], s); i >= 0 {
		return Delivery(i), nil
	}
	return 0, fmt.Errorf("unknown delivery mode %q: use one of %v", s, deliveryNames)
}

// An OrderedMessage is a raft message that was delivered with DeliveryOrdered. Members that stay from
// one view to the next deliver the same messages in that view, in the same order.
type OrderedMessage struct {
	// View is the view's number. Origin is the configuration epoch in which views began; view
	// numbers are reused when views restart with a new origin.
	View      uint64
	Origin    uint64
	From      fabric.MemberID
	Seq       uint64 // sequence number within the sender's incarnation
	Timestamp fabric.Timestamp
	Message   *raftpb.Message
}

// An orderer implements DeliveryOrdered in the transport. It starts the group membership protocol,
// records the messages that the engine delivers in total order, and passes them to raft from its
// run method.
type orderer struct {
	*env
	peers    *peerSet
	driver   *driver
	notifier *notifier
	files    *stateFiles
	stepper  *stepper
	queue    deliveries

	// driver.mu guards the fields below.
	record  orderRecord
	stock   string // why some voter cannot take part in ordered delivery; empty if all can
	noViews string // why this member does not run the group membership protocol
}

func (od *orderer) init() {
	od.queue.init()
	od.noViews = "the members are not known yet"
}

// configure passes raft's applied configuration to the engine, and starts the group membership
// protocol if it can. The argument stock explains why some voter cannot take part in ordered
// delivery, and is empty if all can. Calls must not overlap.
func (od *orderer) configure(m *election.Members, stock string) {
	if od.cfg.Delivery != DeliveryOrdered {
		return
	}
	if stock == "" {
		stock = od.directVoter(slices.Concat(m.Voters, m.Outgoing))
	}

	cfg := barrier.Config{Epoch: m.Epoch, Voters: m.Voters, Outgoing: m.Outgoing, Learners: m.Learners}
	began := false
	od.driver.input(func(e *engine.Engine, now ordered.Instant) {
		od.stock = stock
		began = e.Endpoint() != nil
		od.record.configErr = e.SetVoters(now, cfg, stock != "")
	})
	if !began {
		od.beginViews(cfg)
	}
}

// beginViews starts the group membership protocol, or records why that is not possible yet.
func (od *orderer) beginViews(cfg barrier.Config) {
	saved, err := od.files.readViewState(cfg) // This may wait for the disk, so driver.mu is not held.

	changed := false
	od.driver.input(func(e *engine.Engine, now ordered.Instant) {
		if err == nil {
			if refused := e.BeginViews(now, cfg, saved); refused != nil {
				err = fmt.Errorf("%s: %w", od.cfg.ViewFile, refused)
			}
		}

		why := errorText(err)
		changed = why != od.noViews
		od.noViews = why
	})

	normal := err == nil || errors.Is(err, errNoEpoch) || errors.Is(err, errAlone)
	if changed && !normal {
		od.lg.Warn("cannot take part in views (the membership groups for ordered delivery)",
			od.idField(), slog.Any("error", err))
	}
}

// directVoter returns a message that names a voter without ordered delivery, or "" if there is none.
func (od *orderer) directVoter(voters []fabric.MemberID) string {
	for _, id := range voters {
		if p := od.peers.get(types.ID(id)); p != nil && p.lacks(featureOrdered) {
			return fmt.Sprintf("voter %s does not have ordered delivery enabled", id)
		}
	}
	return ""
}

// handle records a delivery or a new view, and queues it for raft or for a report. It reports
// whether the delivery queue has just become full. The caller must hold driver.mu.
func (od *orderer) handle(e *ordered.Event) (full bool) {
	r := &od.record
	if e.View == nil {
		r.delivered++
		r.inView++
		r.digest = digestOf(r.digest, e)
		return od.queue.add(delivery{event: *e, view: r.last})
	}

	r.views++
	if r.member && !e.View.Stayed {
		r.left++
	}

	r.member = e.View.Member
	r.last = e.View.View
	r.inView = 0
	r.digest = 0

	view := e.View
	od.notifier.post(func(at time.Time) { od.reportView(at, view) })
	return false
}

func (od *orderer) reportView(at time.Time, installed *barrier.Installed) {
	v := installed.View
	names := instanceNames(v.Members)
	od.lg.Info("view changed", od.idField(), slog.Uint64("origin", v.Origin), slog.Uint64("number", v.Number),
		slog.Any("members", names), slog.Bool("member", installed.Member), slog.Bool("stayed", installed.Stayed))

	od.events.add(status.Event{
		Time:   at,
		Member: od.self(),
		View: &status.ViewEvent{
			Number:  v.Number,
			Members: memberIDs(v.Members),
			Member:  installed.Member,
			Stayed:  installed.Stayed,
			Origin:  v.Origin,
		},
	})
}

// handleFault counts a peer's protocol violation and reports it. The caller must hold driver.mu.
func (od *orderer) handleFault(f ordered.Fault) {
	od.record.faults++
	od.notifier.post(func(time.Time) {
		if p := od.peers.get(types.ID(f.Member)); p != nil {
			p.refuse(wire.Refused(f.Member, wire.RefusedOrder, "%w", f.Err))
		}
	})
}

// run passes ordered messages to raft and to Config.OnOrdered. It has its own goroutine because
// both may block.
func (od *orderer) run() {
	var d wire.Decoder
	for {
		select {
		case <-od.queue.queued:
		case <-od.ctx.Done():
			return
		}

		for {
			it, room, ok := od.queue.next()
			if !ok {
				break
			}
			if room {
				// The queue is asked again under the lock, because it may have filled up since.
				od.driver.input(func(e *engine.Engine, now ordered.Instant) { e.SetFull(now, od.queue.isFull()) })
			}

			if err := od.deliver(&d, &it); err != nil {
				if p := od.peers.get(types.ID(it.event.From.Member)); p != nil {
					p.refuse(err)
				}
			}
			if od.ctx.Err() != nil {
				return
			}
		}
	}
}

// deliver passes one ordered message to Config.OnOrdered, and to raft if it is for this member.
func (od *orderer) deliver(d *wire.Decoder, it *delivery) error {
	from := it.event.From.Member
	a, err := wire.ParseOrdered(from, it.event.Body)
	if err != nil {
		return err
	}

	// A message that another member forwarded on behalf of its sender keeps its position in the
	// delivery order, but is not passed to raft, because the forwarder could have forged it. Raft
	// treats the message as lost.
	mine := a.Header.To == od.self() && !it.event.Relayed
	if !mine && od.cfg.OnOrdered == nil {
		return nil
	}

	m, err := a.Message(d)
	if err != nil {
		return err
	}
	if od.cfg.OnOrdered != nil {
		od.cfg.OnOrdered(OrderedMessage{
			View:      it.view.Number,
			Origin:    it.view.Origin,
			From:      from,
			Seq:       it.event.Seq,
			Timestamp: it.event.Timestamp,
			Message:   m,
		})
	}

	p := od.peers.get(types.ID(from))
	if !mine || p == nil || p.links.Paused() {
		return nil
	}
	if err := wire.CheckMessage(m, from); err != nil {
		return err
	}

	h := a.Proposal
	if h.Number != 0 && !od.stepper.isNewProposal(from, &h) {
		return nil
	}

	p.metrics.Received(a.Header.Type, metrics.FormOrdered)
	return od.stepper.enqueueOrReturn(p, m, h)
}

// describe fills in the fields of s that concern views and ordering.
func (od *orderer) describe(s *status.Member) {
	od.driver.mu.Lock()
	defer od.driver.mu.Unlock()

	for i := range s.Peers {
		r, _ := od.driver.engine.Router().Status(s.Peers[i].Member)
		s.Peers[i].Direct = r.Direct
	}

	if od.cfg.Delivery == DeliveryDirect {
		s.Order = &status.Order{Delivery: DeliveryDirect.String(), Members: []fabric.MemberID{}}
		return
	}

	r := &od.record
	sent, notSent, ahead := od.driver.engine.Order.Counts()
	s.Order = &status.Order{
		Delivery:         od.cfg.Delivery.String(),
		NoViewReason:     od.noViews,
		SuspendedReason:  od.stock,
		Members:          []fabric.MemberID{},
		Views:            r.views,
		Exclusions:       r.left,
		Sent:             sent,
		Delivered:        r.delivered,
		NotSent:          maps.Clone(notSent),
		DeliveredInView:  r.inView,
		Digest:           fmt.Sprintf("%016x", r.digest),
		Faults:           r.faults,
		SkewedTimestamps: ahead,
	}
	s.Order.Error = errorText(errors.Join(od.files.viewErr, r.configErr))
	if od.driver.engine.Endpoint() == nil {
		return
	}

	b := od.driver.engine.Endpoint().Barrier()
	v, is := b.View()
	s.Order.View = v.Number
	s.Order.Origin = v.Origin
	s.Order.Member = is
	s.Order.Changing = is && !b.CanSend()
	s.Order.Members = append(s.Order.Members, memberIDs(v.Members)...)
	if !is && slices.Contains(b.Config().Learners, od.self()) {
		s.Order.NoViewReason = "a learner belongs to no view until it is promoted"
	}
}

// orderRecord holds the statistics of views and ordered delivery.
type orderRecord struct {
	views     uint64
	left      uint64 // how often this member was excluded from a view
	delivered uint64
	faults    uint64
	configErr error

	// The remaining fields describe the most recently delivered view: whether this member belongs
	// to it, and the count and digest of the frames delivered in it.
	last   *barrier.View
	member bool
	inView uint64
	digest uint64
}

// digestOf returns the running checksum d of the delivered messages, updated with the message in e.
func digestOf(d uint64, e *ordered.Event) uint64 {
	fields := [...]uint64{
		d,
		uint64(e.From.Member),
		e.From.Incarnation,
		e.Seq,
		uint64(e.Timestamp.Time),
		uint64(e.Timestamp.Logical),
	}
	var b [8 * len(fields)]byte
	for i, v := range fields {
		binary.LittleEndian.PutUint64(b[8*i:], v)
	}

	h := fnv.New64a()
	h.Write(b[:])
	h.Write(e.Body)
	return h.Sum64()
}

func instanceNames(instances []barrier.Instance) (names []string) {
	for _, l := range instances {
		names = append(names, l.Member.String())
	}
	return names
}

// memberIDs returns the member ID of each instance.
func memberIDs(instances []barrier.Instance) (ids []fabric.MemberID) {
	for _, instance := range instances {
		ids = append(ids, instance.Member)
	}
	return ids
}

// maxOrderedQueue limits the ordered messages that wait for raft. When it is reached, the engine
// stops accepting ordered frames.
const maxOrderedQueue = 4096

// deliveries is the queue of ordered messages that wait for orderer.run.
type deliveries struct {
	mu     sync.Mutex // guards the fields below
	items  []delivery
	full   bool          // the engine has been told that the queue is full
	queued chan struct{} // signaled when items is not empty
}

type delivery struct {
	event ordered.Event
	view  *barrier.View
}

func (q *deliveries) init() { q.queued = make(chan struct{}, 1) }

// add appends a delivery and reports whether the queue has just become full.
func (q *deliveries) add(it delivery) (full bool) {
	q.mu.Lock()
	q.items = append(q.items, it)
	full = !q.full && len(q.items) >= maxOrderedQueue
	if full {
		q.full = true
	}
	q.mu.Unlock()

	signal(q.queued)
	return full
}

// next removes the oldest delivery. room reports whether a full queue has just drained to half its
// limit.
func (q *deliveries) next() (it delivery, room, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.items) == 0 {
		q.items = nil // Release the array, which still refers to the delivered messages.
		return it, false, false
	}

	it = q.items[0]
	q.items = q.items[1:]

	room = q.full && len(q.items) <= maxOrderedQueue/2
	if room {
		q.full = false
	}
	return it, room, true
}

func (q *deliveries) isFull() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.full
}
