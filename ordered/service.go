package ordered

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/barrier"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// serviceConfig configures a service. All fields are required.
type serviceConfig struct {
	mode         mode
	blockSize    int           // at most maxBlock
	segmentBytes int           // size at which a segment of the backlog is written to disk
	maxBacklog   int64         // see GroupConfig.MaxBacklog
	maxHistory   int64         // see GroupConfig.MaxHistory
	timeout      time.Duration // see GroupConfig.TransferTimeout
}

// A service adds large messages, state transfer, durability, seals and queries to an Endpoint. Like the
// endpoint, it is a deterministic state machine without I/O. See the decisions 0020 and 0030 in
// docs/decisions.
//
// An ordered event passes through these stages, of which a group without state transfer needs only the
// first and the last:
//
//	endpoint -> backlog -> history -> durable log, until committed -> the application's queue
//
// The caller passes packets to the service and all other network input to the endpoint. It uses the
// service's send, setConfig, take and deadline instead of those of the endpoint, and calls setQueue
// instead of SetFull.
type service struct {
	cfg      serviceConfig
	endpoint *endpoint.Endpoint
	now      endpoint.Instant
	out      serviceOutput
	// These slices are the storage of the last output, which the next take reuses.
	events       []Event
	ready        []Event
	acknowledged []acknowledgement
	scratch      []byte
	failure      error // why the member cannot continue; the caller must then stop it

	queue        queueStatus
	downloaded   int64              // bytes of an archive that have arrived since the last call of setQueue
	downloadedAt time.Duration      // when the latest of them, or the offer, arrived
	allowance    endpoint.Allowance // what the application may send although its queue is full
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
	history   history
	log       *durableLog // nil unless the group is durable
	commits   commits
	keyed     keyed
	queries   []*openQuery
	departure departure
	retention retention
	files     spoolFiles

	// readyAt is the last time at which the member could send, or warned that it could not.
	readyAt time.Duration
}

// serviceOutput lists the work that the caller must perform. It is valid until the next take.
type serviceOutput struct {
	// Actions is the endpoint's output, without its Events.
	endpoint.Actions
	// reached lists the views and application messages that have reached their position in the order,
	// including those that the application does not see yet.
	reached []Event
	// results must be reported before the tickets of acknowledged are completed, and those before the
	// views in reached fail any tickets.
	results      []largeResult
	acknowledged []acknowledgement
	// ready lists the events to queue for the application.
	ready []Event
	// packets may be lost.
	packets []fabric.Outgoing
	// disk lists operations to perform in order. Each must then be passed to diskDone.
	disk []*diskOp
	// archives lists files to write. Each must then be passed to archiveWritten.
	archives []*archive
	// logWrite is the next write to the log, or nil.
	logWrite *logWrite
	// warnings lists problems that an operator should know about.
	warnings []error
}

// newService returns the service for a process that has just started. stored is used only in a durable
// group.
func newService(cfg serviceConfig, e *endpoint.Endpoint, stored *storedLog) *service {
	s := &service{cfg: cfg, endpoint: e}
	s.files = spoolFiles{out: &s.out, shared: map[string]int{}}
	s.keyed = keyed{open: map[string]*openKey{}, sealed: map[string]bool{}, unsealed: map[string]bool{}}
	s.retention.progress = map[fabric.MemberID]position{}
	s.commits.delayedSince = never
	s.state.announced = true
	s.readyAt = e.Now().Mono
	s.departure.connectedAt = e.Now().Mono
	s.backlog = backlog{
		segmentBytes: cfg.segmentBytes,
		limit:        cfg.maxBacklog,
		out:          &s.out,
		files:        &s.files,
		accept:       s.accept,
	}

	if cfg.mode == modeDurable {
		s.log = &durableLog{history: &s.history, files: &s.files, out: &s.out, limit: cfg.maxHistory}
		s.log.load(stored)
	}
	return s
}

// errJoining is the reason why a joiner cannot send. If all members of a view were joiners, their
// messages would be acknowledged without becoming part of any state.
var errJoining = fmt.Errorf("%w: the member is waiting for the group's state", barrier.ErrNotMember)

// checkCurrent returns an error unless the local instance belongs to the view and has the state.
func (s *service) checkCurrent() error {
	switch {
	case s.view == nil || s.self != s.endpoint.Barrier().Self():
		return barrier.ErrNotMember
	case s.state.joining:
		return errJoining
	}
	return nil
}

// checkSender returns an error unless the application may send.
func (s *service) checkSender() error {
	if s.departure.begun {
		return errLeaving
	}
	return s.checkCurrent()
}

// send sends a message of the application. See Endpoint.Send.
func (s *service) send(now endpoint.Instant, class fabric.Class, body []byte) (seq uint64, err error) {
	s.now = now
	seq, err = s.sendBody(class, kindMessage, body)
	if err == nil {
		s.countSent(body)
	}
	return seq, err
}

// sendBody sends a message or a query of the application.
func (s *service) sendBody(class fabric.Class, kind byte, body []byte) (seq uint64, err error) {
	if err := cmp.Or(s.checkSender(), s.checkSpace(), s.checkPending()); err != nil {
		return 0, err
	}
	if s.view != s.endpoint.View() {
		return 0, barrier.ErrWedged // The service has not processed the latest view yet.
	}

	s.sendControls() // An application that keeps the window full must not starve them.

	s.scratch = append(s.scratch[:0], kind)
	s.scratch = append(s.scratch, body...)
	return s.endpoint.SendWhileFull(s.now, class, s.scratch)
}

// countSent counts a message that the local member has sent. The body of a large message is nil.
func (s *service) countSent(body []byte) {
	if s.endpoint.Full() {
		s.allowance.Spend(body)
	}
	if s.log != nil {
		s.commits.pending++
		s.commits.pendingBytes += len(body)
	}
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
	s.sendAnnouncement()
	s.sendReport()
	s.sendProgress()
}

// order sends an agreed control message, and reports whether that was possible.
func (s *service) order(c control) bool {
	_, ok := s.orderAs(fabric.ClassAgreed, c)
	return ok
}

func (s *service) orderAs(class fabric.Class, c control) (seq uint64, ok bool) {
	// The endpoint may have installed a view that the service has not processed yet.
	if s.view != s.endpoint.View() || !s.endpoint.Barrier().CanSend() {
		return 0, false
	}

	c.mode = s.cfg.mode
	seq, err := s.endpoint.SendWhileFull(s.now, class, appendControl(nil, &c))
	return seq, err == nil
}

// setQueue records the status of the application's event queue. The caller must call it before each
// batch of inputs and after it has added events.
func (s *service) setQueue(now endpoint.Instant, q queueStatus) {
	idle := q.all.events == 0 && !q.inAnswer
	receiving := q.received != s.queue.received || idle || q.inCallback
	if receiving {
		s.receivedAt = now.Mono
		s.blocking = false
	}

	received := q.received - s.queue.received + s.downloaded
	s.downloaded = 0
	s.now = now
	s.queue = q
	s.applyBackpressure()
	s.throttle(received)
}

// applyBackpressure throttles the endpoint while there is no space for more frames. The other members
// exclude the local one if its application then receives nothing.
func (s *service) applyBackpressure() {
	full := s.queue.all.full
	switch {
	case s.view != nil && s.backlog.active():
		// The backlog extends the queue, unless the application has stopped receiving.
		stoppedReceiving := s.queue.all.full && s.now.Mono-s.receivedAt > s.cfg.timeout
		full = s.backlog.isFull() || stoppedReceiving
	case s.log != nil && s.queue.inCallback:
		full = false // The log extends the queue while the application takes a snapshot.
	case s.log != nil:
		full = full || s.log.canRelease()
	}
	if s.isStopped() {
		full = true
	}

	if full != s.endpoint.Full() {
		s.endpoint.SetFull(s.now, full)
	}
}

// isStopped reports whether the member must admit no frames at all, however many events its application
// receives.
func (s *service) isStopped() bool {
	isLogOverfull := s.log != nil && s.log.isOverfull()
	return s.blocking || s.backlog.isDiskBehind() || isLogOverfull
}

// take advances time to now, and returns the work that has accumulated since the last call.
func (s *service) take(now endpoint.Instant) serviceOutput {
	s.now = now
	clear(s.ready)
	s.out.ready = s.ready[:0]
	s.out.acknowledged = s.acknowledged[:0]
	s.out.Actions = s.endpoint.Take(now)

	clear(s.events)
	events := appendEvents(s.events[:0], s.out.Actions.Events)
	s.events = events
	s.endpoint.Recycle(&s.out.Actions)

	// Filter out the control messages in place.
	s.out.reached = events[:0]
	for i := range events {
		if s.failure != nil {
			break // Later events would follow a gap.
		}
		if visible := s.apply(&events[i]); visible {
			s.out.reached = append(s.out.reached, events[i])
		}
	}

	if s.failure == nil {
		s.runTransfers()
		s.runChannels()
		s.runQueries()
		s.runBacklog()
	}
	if s.failure == nil {
		s.trimHistory()
		if s.log != nil {
			s.runLog()
		}
		s.sendControls()
		s.applyBackpressure()
		s.checkView()
	}

	out := s.out
	s.out = serviceOutput{}
	s.ready = out.ready
	s.acknowledged = out.acknowledged
	return out
}

// noViewStalls is how long, in units of StallAfter, a member waits for a view between two warnings.
const noViewStalls = 10

// checkView notes whether the member hears a majority, and warns if it has long been without a view.
func (s *service) checkView() {
	e := s.endpoint
	if !e.Isolated() {
		s.departure.connectedAt = s.now.Mono
	}

	b := e.Barrier()
	if b.CanSend() {
		s.readyAt = s.now.Mono
	} else if waited := s.now.Mono - s.readyAt; waited >= noViewStalls*e.Config().StallAfter {
		s.readyAt = s.now.Mono
		s.warn("this member has had no usable view for %v, and hears the members %v; a view needs a majority "+
			"of the voters %v, each with its own directory or, at its first start, with NewMember",
			waited.Round(time.Second), e.Hears(), b.Voters())
	}
}

// deadline returns the monotonic time by which take must be called. Timeouts of a second or more
// are not included, because the endpoint's heartbeats are frequent enough for them.
func (s *service) deadline() time.Duration {
	at := s.endpoint.Deadline()
	if s.failure != nil {
		return at
	}

	// take releases a limited number of events, and its control messages leave output in the core.
	moreLog := s.log != nil && !s.queue.all.full && s.log.canRelease()
	moreKeyed := !s.queue.keyed.full && s.keyed.more
	moreEvents := s.canReleaseBacklog() || moreLog || moreKeyed
	if moreEvents || s.endpoint.HasOutput() {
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
	case len(e.Body) > 0 && e.Body[0] == kindQuery:
		s.applyQuery(e, e.Body[1:])
		return false
	}

	c, err := parseControl(e.Body)
	if err != nil {
		s.blame(e, err)
		return false
	}

	s.checkMode(e.From.Member, c)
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
		s.applyJoining(e, c.announcement)
	case kindProgress:
		s.applyProgress(e.From.Member, c.at)
	case kindLeaving:
		s.applyLeaving(e, c.at)
	case kindProbe:
		s.applyProbe(c)
	case kindReport:
		if s.log != nil {
			s.applyReport(e.From.Member, c.at)
		}
	}
	return false
}

// deliver passes an ordered message to the application, or to the backlog if the application cannot
// take it yet.
func (s *service) deliver(e *Event) {
	s.state.last = s.state.last.next(e)
	s.retention.unannounced = s.retention.unannounced.plus(e)
	if e.From == s.self {
		s.acknowledge(e)
	}
	s.backlog.add(e)
}

// accept takes an event that leaves the backlog.
func (s *service) accept(e *Event) {
	if s.log != nil {
		if err := s.log.accept(e); err != nil {
			s.fail(err)
		}
		return
	}

	if s.cfg.mode == modeVolatile && e.isEntry() {
		s.files.share(e.file().name)
		s.history.append(e)
	}
	s.emit(e)
}

// emit queues an event for the application, which then owns the reference to its file.
func (s *service) emit(e *Event) {
	if e.callback != nil && e.callback.delaysEvents() {
		s.backlog.callbacks++
	}
	s.out.ready = append(s.out.ready, *e)
}

// canReleaseBacklog reports whether the next stage has space for delayed events.
func (s *service) canReleaseBacklog() bool {
	if s.queue.all.full || !s.backlog.canRelease() {
		return false
	}
	return s.log == nil || s.log.hasRoom()
}

// runBacklog passes delayed events on as far as there is space.
func (s *service) runBacklog() {
	b := &s.backlog
	b.downloading = s.isDownloading()
	b.updateAllowance()
	if s.canReleaseBacklog() {
		b.release()
	}

	if b.err != nil {
		s.fail(fmt.Errorf("access the backlog of messages: %w", b.err))
	} else if s.state.joining && b.bytes > b.limit {
		s.fail(fmt.Errorf("more than %d bytes of messages arrived during the state transfer; "+
			"raise GroupConfig.MaxBacklog or reduce the load", b.limit))
	}
}

// passed returns a timestamp up to which all messages have been queued for the application.
func (s *service) passed() fabric.Timestamp {
	// The core's answer holds only if nothing that it has delivered is still on its way to the queue.
	delayed := s.backlog.active() || s.failure != nil || s.endpoint.HasEvents()
	switch {
	case s.log != nil && (delayed || !s.log.isDrained()):
		return s.log.passed
	case delayed:
		return s.backlog.passed
	}
	return s.endpoint.DeliveredUpTo()
}

// isJoining reports whether the local member belongs to the view, but its application has not been sent
// the group's state. In a durable group, that includes the entries whose commit it has not seen yet.
func (s *service) isJoining() bool {
	awaitsCommit := s.view != nil && s.log != nil && !s.log.member
	return s.state.joining || awaitsCommit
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
	s.retainQueries(stayed)
	s.commits.install(in.Stayed)

	s.view = nil
	s.self = barrier.Instance{}
	if in.Member {
		s.view = in.View
		s.self = in.View.Members[s.rank(s.endpoint.Config().Self)]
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
		s.endpoint.Blame(e.From.Member, err)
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
func (s *service) diskDone(now endpoint.Instant, op *diskOp) {
	s.now = now
	if op.done != nil {
		op.done(op)
	}
}

// spoolFiles counts the references to the files of the spool. A new file has one.
type spoolFiles struct {
	out    *serviceOutput
	shared map[string]int // references beyond the first
}

// share adds a reference to each file. Like release, it ignores empty names.
func (f *spoolFiles) share(names ...string) {
	for _, name := range names {
		if name != "" {
			f.shared[name]++
		}
	}
}

// adopt counts the references to the files of an earlier process.
func (f *spoolFiles) adopt(references []spoolFile) {
	seen := map[string]bool{}
	for _, file := range references {
		if seen[file.name] {
			f.share(file.name)
		}
		seen[file.name] = true
	}
}

// release drops a reference to each file, and asks the caller to delete a file that has none left.
func (f *spoolFiles) release(names ...string) {
	for _, name := range names {
		switch {
		case name == "":
		case f.shared[name] == 0:
			f.out.disk = append(f.out.disk, &diskOp{kind: diskRemove, name: name})
		case f.shared[name] == 1:
			delete(f.shared, name)
		default:
			f.shared[name]--
		}
	}
}
