package ordered

import (
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
)

// serviceConfig configures a service. All fields are required.
type serviceConfig struct {
	stateful     bool          // whether the application has Snapshot and Restore functions
	blockSize    int           // at most maxBlock
	segmentBytes int           // size at which a segment of the backlog is written to disk
	maxBacklog   int64         // see GroupConfig.MaxBacklog
	timeout      time.Duration // see GroupConfig.TransferTimeout
}

// A service adds large messages, state transfer and seals to an Endpoint. Like the endpoint, it is
// a deterministic state machine without I/O. See docs/decisions/0020-group-services.md.
//
// The caller passes packets to the service and all other network input to the endpoint. It uses the
// service's send, setConfig, take and deadline instead of those of the endpoint, and calls setQueue
// instead of SetFull.
type service struct {
	cfg      serviceConfig
	endpoint *Endpoint
	now      Instant
	out      serviceOutput
	// events and ready are the storage of the last output, which the next take reuses.
	events  []Event
	ready   []Event
	scratch []byte
	failure error // why the member cannot continue; the caller must then stop it

	queue queueStatus
	// receivedAt is the last time at which the application took an event, had none to take, or was
	// running a callback. blocking means that it has stopped receiving and that a producer is waiting.
	receivedAt time.Duration
	blocking   bool

	// view is the last view that the service has processed, and self is the local instance in it.
	// Both are zero while the local member is in no view.
	view *barrier.View
	self barrier.Instance

	lastID    uint64 // ID of the latest upload
	uploads   []*upload
	downloads []*download
	state     stateTransfer
	backlog   backlog
	keyed     keyed
}

// serviceOutput lists the work that the caller must perform. It is valid until the next take.
type serviceOutput struct {
	// Actions is the endpoint's output. Its Events lists the views and application messages that have
	// reached their position in the order, including those that the application does not see yet.
	Actions
	// results must be reported before the tickets of Events are completed.
	results []largeResult
	// ready lists the events to queue for the application.
	ready []Event
	// packets may be lost.
	packets []fabric.Outgoing
	// disk lists operations to perform in order. Each must then be passed to diskDone.
	disk []*diskOp
	// warnings lists problems that an operator should know about.
	warnings []error
}

func newService(cfg serviceConfig, e *Endpoint) *service {
	s := &service{cfg: cfg, endpoint: e}
	s.backlog = backlog{segmentBytes: cfg.segmentBytes, limit: cfg.maxBacklog, out: &s.out}
	s.keyed = keyed{open: map[string]*openKey{}, sealed: map[string]bool{}, unsealed: map[string]bool{}}
	return s
}

// errJoining is the reason why a joiner cannot send. If all members of a view were joiners, their
// messages would be acknowledged without becoming part of any state.
var errJoining = fmt.Errorf("%w: the member is waiting for the group's state; retry after WaitReady",
	barrier.ErrNotMember)

// checkCurrent returns an error unless the local instance belongs to the view and has the state.
func (s *service) checkCurrent() error {
	switch {
	case s.view == nil || s.self != s.endpoint.core.barrier.Self():
		return barrier.ErrNotMember
	case s.state.joining:
		return errJoining
	}
	return nil
}

// send sends a message of the application. See Endpoint.Send.
func (s *service) send(now Instant, class fabric.Class, body []byte) (seq uint64, err error) {
	s.now = now
	if err := s.checkCurrent(); err != nil {
		return 0, err
	}

	s.sendControls() // An application that keeps the window full must not starve them.

	s.scratch = append(s.scratch[:0], kindMessage)
	s.scratch = append(s.scratch, body...)
	return s.endpoint.Send(now, class, s.scratch)
}

// sendControls sends the control messages that are due. They are derived from the current state
// instead of being queued, because a view change can make them obsolete.
func (s *service) sendControls() {
	for _, t := range s.uploads {
		s.advanceUpload(t)
	}
	for _, t := range s.downloads {
		s.sendReceipt(t)
	}
	s.sendStatus()
}

// order sends an agreed control message, and reports whether that was possible.
func (s *service) order(c control) bool {
	_, ok := s.orderAs(fabric.ClassAgreed, c)
	return ok
}

func (s *service) orderAs(class fabric.Class, c control) (seq uint64, ok bool) {
	// The endpoint may have installed a view that the service has not processed yet.
	if s.view != s.endpoint.core.view || !s.endpoint.core.barrier.CanSend() {
		return 0, false
	}

	seq, err := s.endpoint.Send(s.now, class, appendControl(nil, &c))
	return seq, err == nil
}

// setQueue records the status of the application's event queue. The caller must call it before each
// batch of inputs and after it has added events.
func (s *service) setQueue(now Instant, q queueStatus) {
	receiving := q.received != s.queue.received || q.all.events == 0 || q.inCallback
	if receiving {
		s.receivedAt = now.Mono
		s.blocking = false
	}

	s.now = now
	s.queue = q
	s.applyBackpressure()
}

// applyBackpressure stops the endpoint from admitting frames while there is no space for them. The
// other members exclude the local one if that lasts.
func (s *service) applyBackpressure() {
	full := s.queue.all.full
	if s.view != nil && s.backlog.active() {
		// The backlog extends the queue, unless the application has stopped receiving.
		stoppedReceiving := s.queue.all.full && s.now.Mono-s.receivedAt > s.cfg.timeout
		full = s.backlog.isFull() || stoppedReceiving
	}
	if s.blocking {
		full = true
	}

	if full != s.endpoint.core.full {
		s.endpoint.SetFull(s.now, full)
	}
}

// take advances time to now, and returns the work that has accumulated since the last call.
func (s *service) take(now Instant) serviceOutput {
	s.now = now
	clear(s.ready)
	s.out.ready = s.ready[:0]
	s.out.Actions = s.endpoint.Take(now)

	// Two slices of events alternate. The core fills the previous one while the caller reads this one.
	events := s.out.Events
	clear(s.events)
	s.endpoint.core.output.Events = s.events[:0]
	s.events = events

	// Filter out the control messages in place.
	s.out.Events = events[:0]
	for i := range events {
		if s.failure != nil {
			break // Later events would follow a gap.
		}
		if visible := s.apply(&events[i]); visible {
			s.out.Events = append(s.out.Events, events[i])
		}
	}

	if s.failure == nil {
		s.runTransfers()
		s.runChannels()
		s.sendControls()
		s.runBacklog()
	}

	out := s.out
	s.out = serviceOutput{}
	s.ready = out.ready
	return out
}

// deadline returns the monotonic time by which take must be called. Timeouts of a second or more
// are not included, because the endpoint's heartbeats are frequent enough for them.
func (s *service) deadline() time.Duration {
	at := s.endpoint.Deadline()
	if s.failure != nil {
		return at
	}

	// take releases a limited number of events, and its control messages leave output in the core.
	moreBacklog := !s.queue.all.full && s.backlog.canRelease()
	moreKeyed := !s.queue.keyed.full && s.keyed.more
	if moreBacklog || moreKeyed || !s.endpoint.core.isIdle() {
		return s.now.Mono
	}

	for _, t := range s.uploads {
		if t.flow != nil {
			at = min(at, t.flow.deadline)
		}
	}
	for _, c := range s.keyed.channels {
		at = min(at, c.out.deadline)
	}
	return at
}

// apply processes an event of the endpoint. If the event concerns the application, apply converts
// it to the form that the application sees and returns true.
func (s *service) apply(e *Event) bool {
	switch {
	case e.View != nil:
		s.install(e.View)
		return true
	case len(e.Body) > 0 && e.Body[0] == kindMessage:
		e.Body = e.Body[1:]
		s.deliver(e)
		return true
	}

	c, err := parseControl(e.Body)
	if err != nil {
		s.blame(e, err)
		return false
	}

	switch c.kind {
	case kindOffer:
		s.applyOffer(e, c)
	case kindReceipt:
		s.applyReceipt(e.From, c)
	case kindCommitLarge:
		return s.applyCommitLarge(e, c)
	case kindCommitState:
		s.applyCommitState(e, c)
	case kindAbort:
		s.applyAbort(e, c)
	case kindJoining:
		s.applyJoining(e.From, c.at)
	case kindProbe:
		s.applyProbe(c)
	case kindStateless:
		s.warn("member %v has no Snapshot and Restore functions, but other members do; "+
			"set them in GroupConfig on all members or on none", e.From.Member)
	}
	return false
}

// deliver passes an ordered message to the application, or to the backlog if the application cannot
// take it yet.
func (s *service) deliver(e *Event) {
	if !s.state.joining {
		s.state.version.index++
	}
	s.state.delivered++
	s.backlog.add(e)
}

// install processes a view change.
func (s *service) install(in *barrier.Installed) {
	previous := s.view

	// End the flows while s.view and s.self still describe the view in which they ran.
	var stayed []barrier.Instance // members with which flows continue
	if in.Stayed {
		stayed = in.View.Members
	}
	s.retainTransfers(stayed)
	s.retainChannels(stayed)

	s.view = nil
	s.self = barrier.Instance{}
	if in.Member {
		s.view = in.View
		s.self = in.View.Members[s.rank(s.endpoint.cfg.Self)]
		s.openChannels()
	}

	s.installState(in, previous)
}

// rank returns the index of a member in the view, or -1.
func (s *service) rank(id fabric.MemberID) int {
	return slices.IndexFunc(s.view.Members, func(m barrier.Instance) bool { return m.Member == id })
}

// presentSince reports whether one instance of a member has belonged to all views from the one with
// the given number to the current one.
func (s *service) presentSince(id fabric.MemberID, view uint64) bool {
	i := s.rank(id)
	return i >= 0 && s.view.Since[i] <= view
}

// blame reports a message that violates the protocol, unless its origin may be forged.
func (s *service) blame(e *Event, err error) {
	if !e.Relayed {
		s.endpoint.blame(e.From.Member, err)
	}
}

func (s *service) warn(format string, args ...any) {
	s.out.warnings = append(s.out.warnings, fmt.Errorf("ordered: "+format, args...))
}

// fail records that the member cannot continue without a gap in its events.
func (s *service) fail(err error) {
	if s.failure == nil {
		s.failure = err
	}
}

// diskDone processes a completed operation from serviceOutput.disk.
func (s *service) diskDone(now Instant, op *diskOp) {
	s.now = now
	if op.done != nil {
		op.done(op)
	}
}

// remove asks the caller to delete a file of the spool, unless name is empty.
func (o *serviceOutput) remove(name string) {
	if name != "" {
		o.disk = append(o.disk, &diskOp{kind: diskRemove, name: name})
	}
}
