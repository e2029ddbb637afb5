package ordered

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/durable"
)

// Kinds of input.
const (
	inputTick = iota
	inputFrame
	inputRow
	inputLink
	inputSettled
	inputSaved
	inputDrained
	inputRequest
)

// input is one thing that happened. It owns its bytes.
type input struct {
	kind    int
	from    fabric.MemberID
	frame   fabric.Frame
	row     fabric.Row
	up      bool
	settled fabric.Resolution
	saveErr error
	request *request
}

// request is something that a user asked for. err is written before done is closed.
type request struct {
	to     []fabric.MemberID
	class  fabric.Class
	body   []byte
	ticket *Ticket
	config *barrier.Config
	done   chan struct{}
	err    error
}

// maxInputs bounds the queue. Further callers wait, users and the port's handler alike.
const maxInputs = 1 << 14

// maxBatches bounds how many batches a caller processes for others. After that the group's own
// goroutine goes on.
const maxBatches = 2

// loop is the queue of inputs, and decides who processes it. Whoever adds an input processes the
// queue, unless somebody already does.
type loop struct {
	g *Group

	mu           sync.Mutex // guards what follows
	queue        []input
	spare        []input
	running      bool // somebody processes the queue
	stopped      bool
	progress     *sync.Cond              // running has ended, or the queue is shorter
	stateChanged chan struct{}           // closed and replaced whenever the group's state changes
	blocked      map[fabric.MemberID]int // peers whose Deliver waits for room
	unordered    int                     // fifo and unordered frames that are queued or being processed
	handover     chan struct{}           // passes the work on to background; holds one

	timer   *time.Timer
	timerAt time.Duration
}

func (l *loop) init(g *Group) {
	l.g, l.running = g, true // nobody processes the queue until begin
	l.progress = sync.NewCond(&l.mu)
	l.stateChanged, l.handover = make(chan struct{}), make(chan struct{}, 1)
	l.blocked = map[fabric.MemberID]int{}
	l.timer = time.AfterFunc(time.Hour, func() { l.input(input{kind: inputTick}) })
	l.timer.Stop()
}

// begin processes what arrived while the group was made.
func (l *loop) begin() {
	l.mu.Lock()
	l.queue = append(l.queue, input{kind: inputTick})
	l.work(maxBatches)
	l.mu.Unlock()
}

// input queues something, and processes the queue unless somebody already does.
func (l *loop) input(in input) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.add(in)
	l.workIfFree()
}

// add queues an input, and waits for room. mu is held.
func (l *loop) add(in input) {
	for len(l.queue) >= maxInputs && l.running && !l.stopped {
		l.progress.Wait()
	}
	if !l.stopped {
		l.queue = append(l.queue, in)
	}
}

// workIfFree processes the queue unless somebody already does. mu is held.
func (l *loop) workIfFree() {
	if !l.running {
		l.running = true
		l.work(maxBatches)
	}
}

// work processes the queue, at most so many batches (below 0: no limit). It is called with mu held
// and running set. It either clears running or hands the work over to background.
func (l *loop) work(batches int) {
	for ; len(l.queue) > 0 && !l.stopped; batches-- {
		if batches == 0 {
			l.handover <- struct{}{} // never blocks: only one goroutine is running
			return
		}
		batch := l.queue
		l.queue, l.spare = l.spare[:0], nil
		var waiting []fabric.MemberID
		for id := range l.blocked {
			waiting = append(waiting, id)
		}
		l.mu.Unlock()
		unordered := l.g.run(batch, waiting)
		clear(batch)
		l.mu.Lock()
		l.unordered -= unordered
		l.spare = batch
		l.progress.Broadcast()
	}
	l.running = false
	l.progress.Broadcast()
}

// background goes on with work that a caller hands over.
func (l *loop) background() {
	for {
		select {
		case <-l.handover:
		case <-l.g.stop:
			select {
			case <-l.handover: // stop came after the handover
			default:
				return
			}
		}
		l.mu.Lock()
		l.work(-1)
		l.mu.Unlock()
	}
}

// do queues a request, and returns its result.
func (l *loop) do(r *request) error {
	r.done = make(chan struct{})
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
		l.waitIdle() // the request may be under way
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

// waitIdle waits until nobody processes the queue.
func (l *loop) waitIdle() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.running {
		l.progress.Wait()
	}
}

// run gives the endpoint a batch of inputs, and does what it wants. waiting are the peers whose
// Deliver waits for room. It returns how many of the inputs were fifo or unordered frames.
func (g *Group) run(batch []input, waiting []fabric.MemberID) (unordered int) {
	e, now := g.endpoint, g.now()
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
			_ = g.driver.row(now, &in.row) // the fault is in Actions.Faults
		case inputLink:
			e.Link(now, in.from, in.up)
		case inputSettled:
			g.resolved(now, &in.settled)
		case inputSaved:
			g.votesWritten(now, in.saveErr)
		case inputDrained:
			g.full = false
			e.SetFull(now, false)
		case inputRequest:
			in.request.err = g.handle(now, in.request)
			close(in.request.done)
		}
	}
	for {
		a := e.Take(now)
		g.act(now, &a)
		if e.Deadline() > now.Mono {
			break
		}
		now = g.now()
	}
	g.loop.setTimer(e.Deadline(), now.Mono)
	return unordered
}

// setTimer has the queue processed again at a given time.
func (l *loop) setTimer(at, now time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if at != l.timerAt && !l.stopped {
		l.timerAt = at
		l.timer.Reset(max(at-now, 0))
	}
}

// act does what the endpoint wants.
func (g *Group) act(now Instant, a *Actions) {
	if a.Save != nil {
		select { // replace an older one that still waits
		case <-g.saves:
		default:
		}
		g.saves <- a.Save
	}
	for i := range a.Events {
		g.settleTickets(&a.Events[i])
	}
	if len(a.Events) > 0 && g.events.add(a.Events) && !g.full {
		g.full = true
		g.endpoint.SetFull(now, true)
	}
	g.events.pass(g.endpoint.core.deliveredUpTo())
	g.driver.transmit(now, a)
	g.updateState(a)
}

// settleTickets settles the tickets that an event decides.
func (g *Group) settleTickets(e *Event) {
	self := g.endpoint.core.barrier.Self()
	switch {
	case e.View != nil && !e.View.Stayed:
		for n, t := range g.tickets {
			if n.generation < self.Generation {
				t.settle(ErrUncertain, false)
				delete(g.tickets, n)
			}
		}
	case e.View == nil && e.From.Member == self.Member && e.Class >= fabric.ClassAgreed:
		n := ownFrame{e.From.Generation, e.Seq}
		if t := g.tickets[n]; t != nil {
			t.settle(nil, e.Safe)
			delete(g.tickets, n)
		}
	}
}

// updateState updates GroupState, and logs changes. a may be nil.
func (g *Group) updateState(a *Actions) {
	b := g.endpoint.core.barrier
	v, member := b.View()
	changing := member && !b.CanSend()
	g.stateMu.Lock()
	s := &g.state
	changed := s.View.Number != v.Number || s.Member != member || s.Changing != changing
	if a != nil {
		s.count(a.Events)
		for _, f := range a.Faults {
			s.Faults++
			s.LastFault = fmt.Errorf("member %v: %w", f.Member, f.Err)
		}
	}
	s.Self, s.View, s.Member, s.Changing, s.Suspects = b.Self(), *v, member, changing, g.endpoint.suspects
	g.stateMu.Unlock()
	if a != nil {
		for _, f := range a.Faults {
			g.log.Warn("a member broke the rules and is suspected for it", "member", f.Member, "error", f.Err)
		}
	}
	if changed {
		g.log.Info("view", "number", v.Number, "members", v.Members, "member", member, "changing", changing)
		g.loop.notifyChanged()
	}
}

// count counts events. s.Member is still that of the time before them.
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

// handle carries out a user's request.
func (g *Group) handle(now Instant, r *request) error {
	switch {
	case r.config != nil:
		return g.endpoint.SetConfig(now, *r.config)
	case r.to != nil:
		return g.sendTo(r)
	}
	seq, err := g.endpoint.Send(now, r.class, r.body)
	if err == nil {
		r.ticket.from, r.ticket.seq = g.endpoint.core.barrier.Self(), seq
		g.tickets[ownFrame{r.ticket.from.Generation, seq}] = r.ticket
	}
	return err
}

func (g *Group) sendTo(r *request) error {
	g.driver.ticket++
	ticket := g.driver.ticket
	stream := &g.streams[r.class-fabric.ClassUnordered]
	*stream++
	g.directTickets[ticket] = r.ticket
	err := g.port.Send([]fabric.Outgoing{{To: r.to, Body: r.body, Lane: fabric.LaneControl, Class: r.class, Stream: *stream, Ticket: ticket}})
	refused, _ := errors.AsType[*fabric.SendError](err)
	if refused == nil {
		return err
	}
	for _, f := range refused.Refused {
		g.directTickets[ticket].lost(f.To, f.Err)
	}
	g.finish(ticket)
	return nil
}

// lost records that the frame did not reach a destination.
func (t *Ticket) lost(to fabric.MemberID, err error) {
	t.err = errors.Join(t.err, &LostError{to, err})
	t.outstanding--
}

// finish settles the ticket of a fifo or unordered frame once all destinations are.
func (g *Group) finish(ticket uint64) {
	if t := g.directTickets[ticket]; t.outstanding <= 0 {
		delete(g.directTickets, ticket)
		t.settle(t.err, false)
	}
}

// frame takes a frame. Fifo and unordered ones are events at once.
func (g *Group) frame(now Instant, in *input) {
	f := &in.frame
	if f.Class >= fabric.ClassAgreed {
		_ = g.driver.frame(now, in.from, f) // the fault is in Actions.Faults
		return
	}
	g.endpoint.Heard(now, in.from)
	g.events.add([]Event{{From: barrier.Instance{Member: in.from}, Class: f.Class, Seq: f.Stream, Body: f.Body}})
}

// resolved takes the result of a frame at one destination.
func (g *Group) resolved(now Instant, r *fabric.Resolution) {
	t := g.directTickets[r.Ticket]
	if t == nil {
		g.driver.settle(now, r.To, r.Ticket, !r.Acked())
		return
	}
	if r.Acked() {
		t.outstanding--
	} else {
		t.lost(r.To, r.Err)
	}
	g.finish(r.Ticket)
}

// writeVotes writes the member's votes to disk, one state after the other.
func (g *Group) writeVotes() {
	for {
		var b []byte
		select {
		case b = <-g.saves:
		case <-g.stop:
			return
		}
		for {
			err := durable.Write(filepath.Join(g.cfg.Dir, viewFile), b)
			g.loop.input(input{kind: inputSaved, saveErr: err})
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

func (g *Group) votesWritten(now Instant, err error) {
	g.stateMu.Lock()
	g.state.SaveError = err
	g.stateMu.Unlock()
	if err != nil {
		g.log.Error("this member's votes cannot be written: it takes no part in changes of the view, and is left out", "error", err, "again in", saveRetry)
		return
	}
	g.endpoint.Saved(now)
}
