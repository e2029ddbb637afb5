package ordered

import (
	"runtime"
	"sync"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/chans"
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

// loop holds the input queue and decides which goroutine processes it. The goroutine that adds an
// input processes the queue, unless another goroutine is already doing so.
type loop struct {
	// process handles a batch, and returns the number of FIFO and unordered frames in it. waiting lists the
	// peers whose Deliver call is blocked.
	process func(batch []input, waiting []fabric.MemberID) int
	closing <-chan struct{} // closed when the group closes
	tickDue chan struct{}   // see tickSoon; capacity 1

	mu           sync.Mutex // guards the fields below
	queue        []input
	spare        []input
	running      bool // a goroutine is processing the queue
	stopped      bool
	progress     *sync.Cond              // broadcast when running is cleared or the queue shrinks
	stateChanged chans.Broadcast         // woken whenever the group's state changes
	blocked      map[fabric.MemberID]int // peers whose Deliver call is blocked on a full event queue
	unordered    int                     // number of FIFO and unordered frames that are queued or being processed
	handover     chan struct{}           // passes the work to the background goroutine; capacity 1

	timer   *time.Timer
	timerAt time.Duration
}

func (l *loop) init(process func([]input, []fabric.MemberID) int, closing <-chan struct{}) {
	l.process = process
	l.closing = closing
	l.running = true // block processing until begin is called
	l.progress = sync.NewCond(&l.mu)
	l.handover = make(chan struct{}, 1)
	l.tickDue = make(chan struct{}, 1)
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
		unordered := l.process(batch, waiting)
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
		case <-l.closing:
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

// tickSoon requests a tick after the goroutines that are ready to run have had their turn. It does not block.
func (l *loop) tickSoon() { chans.Signal(l.tickDue) }

// serveTicks adds the ticks that tickSoon requests, until the group is closed. The background goroutine cannot
// do that, because it must never wait for space in the queue.
func (l *loop) serveTicks() {
	for chans.AwaitUnless(l.closing, l.tickDue) {
		// The scheduler prefers a goroutine that has just been woken to those that were ready before.
		runtime.Gosched()
		l.input(input{kind: inputTick})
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
	case <-l.closing:
		l.waitIdle() // the request may be in progress
		if chans.IsClosed(r.done) {
			return r.err
		}
		return ErrClosed
	}
}

// changed returns a channel that is closed when the group's state changes.
func (l *loop) changed() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.stateChanged.Next()
}

func (l *loop) notifyChanged() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stateChanged.Wake()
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
