package ordered

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/barrier"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// Kinds of input.
const (
	inputTick = iota
	inputFrame
	inputRow
	inputLink
	inputSettled
	inputPosted
	inputRequest
)

// An input is a queued event for the endpoint. It owns the byte slices that it refers to.
type input struct {
	kind    int
	from    fabric.MemberID
	frame   fabric.Frame
	row     fabric.Row
	up      bool
	settled fabric.Resolution
	posted  func(endpoint.Instant)
	request *request
}

// A request is a call from the application. err is written before done is closed.
type request struct {
	call func(endpoint.Instant) error
	done chan struct{}
	err  error
}

// maxInputs bounds the input queue. At the limit, both the application and the port's callbacks
// block.
const maxInputs = 1 << 14

// maxBatches bounds the number of batches that a caller processes before it passes the work to the
// background goroutine.
const maxBatches = 2

// maxTakes bounds the rounds of output for one batch. A member that replays many entries must keep
// reading its inputs, or it would suspect its peers.
const maxTakes = 8

// loop holds the input queue and decides which goroutine processes it. The goroutine that adds an
// input processes the queue, unless another goroutine is already doing so.
type loop struct {
	g *Group

	mu           sync.Mutex // guards the fields below
	queue        []input
	spare        []input
	running      bool // a goroutine is processing the queue
	stopped      bool
	progress     *sync.Cond              // broadcast when running is cleared or the queue shrinks
	stateChanged chan struct{}           // closed and replaced whenever the group's state changes
	blocked      map[fabric.MemberID]int // peers whose Deliver call is blocked on a full event queue
	unordered    int                     // number of FIFO and unordered frames that are queued or being processed
	handover     chan struct{}           // passes the work to the background goroutine; capacity 1

	timer   *time.Timer
	timerAt time.Duration
}

func (l *loop) init(g *Group) {
	l.g = g
	l.running = true // block processing until begin is called
	l.progress = sync.NewCond(&l.mu)
	l.stateChanged = make(chan struct{})
	l.handover = make(chan struct{}, 1)
	l.blocked = map[fabric.MemberID]int{}

	l.timer = time.AfterFunc(time.Hour, func() { l.input(input{kind: inputTick}) })
	l.timer.Stop()
}

// begin processes the inputs that arrived while the group was being opened.
func (l *loop) begin() {
	l.mu.Lock()
	l.queue = append(l.queue, input{kind: inputTick})
	l.work(maxBatches)
	l.mu.Unlock()
}

// input queues an input and processes the queue, unless another goroutine is already doing so.
func (l *loop) input(in input) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.add(in)
	l.workIfFree()
}

// add queues an input, blocking while the queue is full. The caller must hold mu.
func (l *loop) add(in input) {
	// If no goroutine is running, the caller is about to process the queue, and must not wait.
	for len(l.queue) >= maxInputs && l.running && !l.stopped {
		l.progress.Wait()
	}
	if !l.stopped {
		l.queue = append(l.queue, in)
	}
}

// workIfFree processes the queue, unless another goroutine is already doing so. The caller must
// hold mu.
func (l *loop) workIfFree() {
	if !l.running {
		l.running = true
		l.work(maxBatches)
	}
}

// work processes up to the given number of batches, or all of them if batches is negative. The
// caller must hold mu and have set running. work either clears running or passes the remaining work
// to the background goroutine.
func (l *loop) work(batches int) {
	for ; len(l.queue) > 0 && !l.stopped; batches-- {
		if batches == 0 {
			l.handover <- struct{}{} // never blocks, because only one goroutine processes the queue at a time
			return
		}

		// Two buffers alternate, so that other goroutines can add inputs during the batch.
		batch := l.queue
		l.queue = l.spare[:0]
		l.spare = nil
		var waiting []fabric.MemberID
		for id := range l.blocked {
			waiting = append(waiting, id)
		}

		l.mu.Unlock()
		unordered := l.g.run(batch, waiting)
		clear(batch) // The spare buffer must not keep the frames' bodies alive.

		l.mu.Lock()
		l.unordered -= unordered
		l.spare = batch
		l.progress.Broadcast()
	}

	l.running = false
	l.progress.Broadcast()
}

// background finishes the work that callers pass to it, until the group is closed.
func (l *loop) background() {
	for {
		select {
		case <-l.handover:
		case <-l.g.stop:
			select {
			case <-l.handover: // Work was passed to this goroutine just before the group closed, so finish it.
			default:
				return
			}
		}

		l.mu.Lock()
		l.work(-1)
		l.mu.Unlock()
	}
}

// post queues a function to be run by the goroutine that processes inputs, and does not wait for it.
func (l *loop) post(f func(endpoint.Instant)) {
	l.input(input{kind: inputPosted, posted: f})
}

// do is like post, but waits for the result. It returns ErrClosed if call is not run.
func (l *loop) do(call func(endpoint.Instant) error) error {
	r := &request{call: call, done: make(chan struct{})}
	l.mu.Lock()
	if l.stopped {
		l.mu.Unlock()
		return ErrClosed
	}
	l.mu.Unlock()

	l.input(input{kind: inputRequest, request: r})
	select {
	case <-r.done:
		return r.err
	case <-l.g.stop:
		l.waitIdle() // the request may be in progress
		select {
		case <-r.done:
			return r.err
		default:
			return ErrClosed
		}
	}
}

// changed returns a channel that is closed when the group's state changes.
func (l *loop) changed() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.stateChanged
}

func (l *loop) notifyChanged() {
	l.mu.Lock()
	defer l.mu.Unlock()
	close(l.stateChanged)
	l.stateChanged = make(chan struct{})
}

// stop ends all processing. It reports whether this is the first call.
func (l *loop) stop() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	ended := l.stopped
	l.stopped = true
	l.timer.Stop()
	l.progress.Broadcast()
	return !ended
}

// waitIdle blocks until no goroutine is processing the queue.
func (l *loop) waitIdle() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.running {
		l.progress.Wait()
	}
}

// run passes a batch of inputs to the endpoint and performs the resulting actions. waiting lists
// the peers whose Deliver call is blocked. run returns the number of FIFO and unordered frames in
// the batch.
func (g *Group) run(batch []input, waiting []fabric.MemberID) (unordered int) {
	e := g.endpoint
	now := g.now()
	g.service.setQueue(now, g.events.status())
	for _, id := range waiting {
		e.Pending(now, id)
	}

	for i := range batch {
		in := &batch[i]
		switch in.kind {
		case inputFrame:
			if in.frame.Class < fabric.ClassAgreed {
				unordered++
			}
			g.frame(now, in)
		case inputRow:
			_ = g.driver.Row(now, &in.row) // errors are reported in Actions.Faults
		case inputLink:
			e.Link(now, in.from, in.up)
		case inputSettled:
			g.resolved(now, &in.settled)
		case inputPosted:
			in.posted(now)
		case inputRequest:
			in.request.err = in.request.call(now)
			close(in.request.done)
		}
	}

	// Output can cause more work at once, as when a delivered receipt allows a commit.
	for takes := 1; ; takes++ {
		out := g.service.take(now)
		g.act(now, &out)

		// A call that succeeds now leaves more output.
		sent := g.blockedSends.retry(now)
		called := g.blockedCalls.retry(now)
		if at := g.service.deadline(); at > now.Mono && !sent && !called {
			g.loop.setTimer(at, now.Mono)
			break
		}
		if takes == maxTakes {
			g.loop.resume()
			break
		}
		now = g.now()
	}
	return unordered
}

// resume makes the goroutine that processes inputs run another batch. Only that goroutine may call it.
func (l *loop) resume() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.queue = append(l.queue, input{kind: inputTick})
}

// setTimer schedules a tick for the given monotonic time.
func (l *loop) setTimer(at, now time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if at != l.timerAt && !l.stopped {
		l.timerAt = at
		l.timer.Reset(max(at-now, 0))
	}
}

// act performs the work that the service has requested.
func (g *Group) act(now endpoint.Instant, out *serviceOutput) {
	a := &out.Actions
	if a.Save != nil {
		select { // replace an older state that has not been written yet
		case <-g.saves:
		default:
		}
		g.saves <- a.Save
	}

	if out.logWrite != nil {
		g.logWrites <- out.logWrite // never blocks, because the service has one write in progress at a time
	}

	// Results come first, because they register tickets that the events may complete.
	for _, r := range out.results {
		g.finishLarge(r)
	}
	g.settleTickets(out)

	g.updateState(out) // State must not lag behind the events that Receive returns.
	if len(out.ready) > 0 {
		g.events.add(out.ready)
		g.service.setQueue(now, g.events.status())
	}
	g.events.pass(g.service.passed())

	g.driver.Transmit(now, a)
	g.driver.SendPackets(out.packets)
	g.spool.submit(out.disk)
	for _, archive := range out.archives {
		go g.writeArchive(archive, nil)
	}

	if err := g.service.failure; err != nil {
		g.fail(err)
	}
}

// settleTickets completes the outstanding sends whose outcome is known. A send fails with ErrUncertain
// when the member is excluded from the view.
func (g *Group) settleTickets(out *serviceOutput) {
	for _, ack := range out.acknowledged {
		if t := g.tickets[ack.frame]; t != nil {
			t.settle(nil, ack.safe)
			delete(g.tickets, ack.frame)
		}
	}

	self := g.endpoint.Barrier().Self()
	for i := range out.reached {
		if in := out.reached[i].View; in == nil || in.Stayed {
			continue
		}

		// Frames of the new instance are not affected by the exclusion.
		for n, t := range g.tickets {
			if n.generation < self.Generation {
				t.settle(ErrUncertain, false)
				delete(g.tickets, n)
			}
		}
	}
}

// updateState updates the GroupState and logs changes.
func (g *Group) updateState(out *serviceOutput) {
	b := g.endpoint.Barrier()
	v, member := b.View()
	changing := member && !b.CanSend()
	joining := g.service.isJoining()

	g.stateMu.Lock()
	s := &g.state
	viewChanged := s.View.Number != v.Number || s.Member != member
	readinessChanged := s.Changing != changing || s.Joining != joining

	s.count(out.reached)
	s.observe(g.service)
	for _, f := range out.Faults {
		s.Faults++
		s.LastFault = fmt.Errorf("member %v: %w", f.Member, f.Err)
	}
	for _, err := range out.warnings {
		s.Warnings++
		s.LastWarning = err
	}

	s.Self = b.Self()
	s.View = *v
	s.Member = member
	s.Changing = changing
	s.Joining = joining
	s.Suspects = g.endpoint.Suspects()
	g.stateMu.Unlock()

	// Log without the lock, because the application's logger may call State.
	for _, f := range out.Faults {
		g.log.Warn("suspecting member after protocol violation", "member", f.Member, "error", f.Err)
	}
	for _, err := range out.warnings {
		g.log.Warn("problem in the group", "error", err)
	}
	if viewChanged || readinessChanged {
		g.log.Info("group membership changed",
			"number", v.Number, "members", v.Members, "member", member, "changing", changing, "joining", joining)
		g.loop.notifyChanged()
	}
}

// observe copies the gauges and counters of the service.
func (s *GroupState) observe(from *service) {
	s.Backlog = from.backlog.bytes
	s.Snapshots = from.state.snapshots
	s.Restores = from.state.restores
	s.CatchUps = from.state.catchUps
	s.History = from.history.size().total
	if from.log != nil {
		s.LogWrites = from.log.writes
	}

	s.OpenKeys = len(from.keyed.open)
	s.SealedKeys = from.keyed.completed
	s.IncompleteKeys = from.keyed.incomplete

	s.Incoming = s.Incoming[:0]
	for _, t := range from.downloads {
		s.Incoming = append(s.Incoming, Transfer{
			From:     t.from.Member,
			Snapshot: t.isArchive(),
			Received: t.written,
			Size:     t.file.size,
		})
	}
}

// count updates the counters. s.Member must still have its value from before the events.
func (s *GroupState) count(events []Event) {
	for i := range events {
		in := events[i].View
		if in == nil {
			s.Delivered++
			if id := events[i].WaitedFor; id != 0 {
				s.Waited[id]++
			}
			continue
		}

		s.Views++
		maps.DeleteFunc(s.Waited, func(id fabric.MemberID, _ uint64) bool {
			return !slices.Contains(in.View.Config.Voters, id) && !slices.Contains(in.View.Config.Outgoing, id)
		})
		if s.Member && !in.Stayed {
			s.Exclusions++
		}
		s.Member = in.Member
	}
}

// track associates a ticket with the ordered message that the local member has just sent.
func (g *Group) track(t *Ticket, from barrier.Instance, seq uint64) {
	t.from = from
	t.seq = seq
	g.tickets[ownFrame{generation: from.Generation, seq: seq}] = t
}

func (g *Group) sendTo(to []fabric.MemberID, class fabric.Class, body []byte, t *Ticket) error {
	// The port reports all outcomes to one handler, so share the driver's sequence of tickets.
	ticket := g.driver.NextTicket()
	g.directTickets[ticket] = t

	stream := &g.streams[class-fabric.ClassUnordered]
	*stream++
	err := g.port.Send([]fabric.Outgoing{{
		To:     to,
		Body:   body,
		Lane:   fabric.LaneControl,
		Class:  class,
		Stream: *stream,
		Ticket: ticket,
	}})
	refused, _ := errors.AsType[*fabric.SendError](err)
	if refused == nil {
		return err
	}

	// The frame may still reach other destinations, so refusals are reported by the ticket.
	for _, f := range refused.Refused {
		t.lost(f.To, f.Err)
	}
	g.finish(ticket)
	return nil
}

// lost records that the frame did not reach a destination.
func (t *Ticket) lost(to fabric.MemberID, err error) {
	t.err = errors.Join(t.err, &LostError{To: to, Err: err})
	t.outstanding--
}

// finish reports the outcome of a FIFO or unordered send to the application once every destination
// has a result.
func (g *Group) finish(ticket uint64) {
	if t := g.directTickets[ticket]; t.outstanding <= 0 {
		delete(g.directTickets, ticket)
		t.settle(t.err, false)
	}
}

// frame processes a received frame. FIFO and unordered frames become events immediately.
func (g *Group) frame(now endpoint.Instant, in *input) {
	f := &in.frame
	if f.Class >= fabric.ClassAgreed {
		_ = g.driver.Dispatch(now, in.from, f, g.service.packet) // errors are reported in Actions.Faults
		return
	}
	g.endpoint.Heard(now, in.from)
	g.events.add([]Event{{From: barrier.Instance{Member: in.from}, Class: f.Class, Seq: f.Stream, Body: f.Body}})
}

// resolved processes the outcome of a frame for one destination.
func (g *Group) resolved(now endpoint.Instant, r *fabric.Resolution) {
	t := g.directTickets[r.Ticket]
	if t == nil {
		g.driver.Settle(now, r.To, r.Ticket, !r.Acked())
		return
	}

	if r.Acked() {
		t.outstanding--
	} else {
		t.lost(r.To, r.Err)
	}
	g.finish(r.Ticket)
}

// writeVotes writes the view state to disk, one version at a time, and retries failed writes.
func (g *Group) writeVotes() {
	for {
		var b []byte
		select {
		case b = <-g.saves:
		case <-g.stop:
			return
		}

		for {
			err := g.dir.writeVotes(b)
			g.loop.post(func(now endpoint.Instant) { g.votesWritten(now, err) })
			if err == nil {
				break
			}

			select {
			case <-time.After(saveRetry):
			case <-g.stop:
				return
			}
		}
	}
}

func (g *Group) votesWritten(now endpoint.Instant, err error) {
	g.stateMu.Lock()
	g.state.SaveError = err
	g.stateMu.Unlock()

	if err != nil {
		g.log.Error("failed to write membership state to disk; "+
			"this member cannot vote on membership changes and will be excluded from the group",
			"error", err, "retry_in", saveRetry)
		return
	}
	g.endpoint.Saved(now)
}

// writeLog writes the log of a durable group. A failed write is not retried, because the system may
// have dropped the data that it could not sync.
func (g *Group) writeLog() {
	for {
		select {
		case w := <-g.logWrites:
			err := g.dir.writeLog(w)
			g.loop.post(func(now endpoint.Instant) { g.service.logWritten(now, err) })
		case <-g.stop:
			return
		}
	}
}
