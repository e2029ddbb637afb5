package verbs

import (
	"sync"
	"unsafe"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/onesided"
	"github.com/raftdv/dv/fabric/verbs/internal/ibv"
)

// These constants define the layout of the 32-bit immediate value of an RDMA write, which tells the
// receiver what has arrived. See the package documentation.
const (
	countBits = 10
	maxCount  = 1<<countBits - 1
	immRow    = 1 << 30
	immWake   = 1 << 31

	// spareRequests is the number of RDMA work requests reserved for flow-control records and rows,
	// so that frames cannot crowd them out. With the default slots, the queue then has 4,036. An
	// Intel E810 offers 4,063, and mlx5 holds 4,096 with the largest inline size.
	spareRequests = 448
	// maxRows limits how many rows are in flight. Beyond that, only the latest row is kept and sent
	// later.
	maxRows = 16
)

// queuePair abstracts *ibv.QueuePair for tests.
type queuePair interface {
	Connect(peer ibv.End, path ibv.Path) error
	Post(chain []ibv.Write) error
	Poll(to []ibv.Completion) int
	Arm() error
	Close()
}

// link implements onesided.Network on one queue pair.
type link struct {
	m    *medium
	pair queuePair
	near []byte
	far  []byte
	// inline is the largest write that Post copies immediately. Rows and flow-control records are sent
	// in chunks of this size, because their buffer may be overwritten before the NIC would read it.
	inline  int
	arrived onesided.Arrived
	failed  func() // closes the TCP connection

	mu    sync.Mutex // guards the fields below, and the credit and the row in far
	ended bool
	err   error // why the queue pair failed
	chain []ibv.Write
	// per lane, the written slots that the peer has not been notified of yet
	unannounced [fabric.Lanes]uint32
	row         []byte // row that is waiting for room in the send queue, or empty
	rowAt       int
	rows        int             // number of rows posted
	rowEnds     [maxRows]uint64 // value of done at which each recent row is complete
	flags       uint32          // flag bits for the next immediate
	credit      int             // length of the unsent flow-control record at the start of far, or 0
	posted      uint64          // number of writes posted
	done        uint64          // number of writes completed
	polled      [32]ibv.Completion
}

// Arrived implements onesided.Network.
func (l *link) Arrived() *onesided.Arrived { return &l.arrived }

// HasRoom implements onesided.Network.
func (l *link) HasRoom(slots int) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.hasRoom(slots + spareRequests)
}

// hasRoom reports whether n more writes fit in the send queue.
func (l *link) hasRoom(n int) bool {
	if l.inFlight()+n > l.m.depth {
		l.drainCompletions()
	}
	return l.inFlight()+n <= l.m.depth
}

func (l *link) inFlight() int {
	return int(l.posted-l.done) + len(l.chain)
}

// WriteSlot implements onesided.Network.
func (l *link) WriteSlot(lane fabric.Lane, b []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()

	// The immediate value of an RDMA write can announce at most maxCount slots per lane, so
	// announce the slots queued so far. This is done only once another slot follows, because the
	// immediate value of the last write in a batch is needed for the flags.
	if l.unannounced[lane] == maxCount {
		l.notify()
	}
	l.unannounced[lane]++

	offset := uintptr(unsafe.Pointer(unsafe.SliceData(b))) - uintptr(unsafe.Pointer(unsafe.SliceData(l.far)))
	l.add(int(offset), len(b))
}

// add appends a write of n bytes at offset at to the chain.
func (l *link) add(at, n int) {
	l.chain = append(l.chain, ibv.Write{Offset: uint32(at), Length: uint32(n)})
}

// addInline is like add, but splits the write into chunks that Post copies.
func (l *link) addInline(at, n int) {
	for ; n > l.inline; n -= l.inline {
		l.add(at, l.inline)
		at += l.inline
	}
	l.add(at, n)
}

// notify attaches an RDMA immediate value to the last queued write. The value tells the peer how
// many new slots each lane has, and carries the pending flags.
func (l *link) notify() {
	w := &l.chain[len(l.chain)-1]
	w.Notify = true
	w.Immediate = l.flags
	for lane, n := range l.unannounced {
		w.Immediate |= n << (lane * countBits)
	}

	l.flags = 0
	l.unannounced = [fabric.Lanes]uint32{}
}

// WriteCredit implements onesided.Network.
func (l *link) WriteCredit(b []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.credit = copy(l.far, b)
}

// WriteRow implements onesided.Network.
func (l *link) WriteRow(at int, b []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.rowAt = at
	l.row = append(l.row[:0], b...)
	l.send()
}

// Flush implements onesided.Network.
func (l *link) Flush() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.send()
}

// wakePeer sends any queued writes and wakes the peer's reader.
func (l *link) wakePeer() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.flags |= immWake
	l.send()
}

// send posts the queued writes. If some do not fit in the send queue, it wakes the reader
// goroutine, which retries them.
func (l *link) send() {
	l.post()
	if l.hasDeferred() {
		l.m.Wake()
	}
}

// post submits the queued writes to the NIC, together with a new row and flow-control record if
// they fit in the send queue. The rest is deferred until the next poll.
func (l *link) post() {
	if l.ended || l.err != nil {
		return
	}

	if n := len(l.row); n > 0 && l.rowFits() {
		copy(l.far[l.rowAt:], l.row)
		l.addInline(l.rowAt, n)
		l.row = l.row[:0]
		l.flags |= immRow
		l.rowEnds[l.rows%maxRows] = l.posted + uint64(len(l.chain))
		l.rows++
	}

	// If there is only a notification to send, a zero-length write carries it.
	tell := l.flags != 0 || l.unannounced != [fabric.Lanes]uint32{}
	needsCarrier := tell && len(l.chain) == 0
	if (l.credit > 0 || needsCarrier) && l.hasRoom(1+l.credit/l.inline) {
		l.addInline(0, l.credit)
		l.credit = 0
	}

	n := len(l.chain)
	if n == 0 {
		return
	}
	if tell {
		l.notify()
	}

	// Writes complete in order, so one completion for the last write covers the chain. Its ID
	// becomes l.done.
	l.posted += uint64(n)
	l.chain[n-1].Signal = true
	l.chain[n-1].ID = l.posted
	err := l.pair.Post(l.chain)
	l.chain = l.chain[:0]
	if err != nil {
		l.fail(err)
	}
}

// rowFits reports whether the deferred row fits in the RDMA send queue now.
func (l *link) rowFits() bool {
	oldest := l.rowEnds[l.rows%maxRows]
	if l.done < oldest {
		l.drainCompletions()
	}
	return l.done >= oldest && l.hasRoom(len(l.row)/l.inline+2)
}

func (l *link) fail(why error) {
	if l.err == nil {
		l.err = why
		l.failed()
	}
}

// end fails the link because its device has failed.
func (l *link) end(why error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.fail(why)
}

// poll processes completions and posts deferred writes. It reports whether any remain deferred. If
// wait is false, poll returns immediately when another goroutine holds the lock.
func (l *link) poll(wait bool) (waits bool) {
	if wait {
		l.mu.Lock()
	} else if !l.mu.TryLock() {
		return false
	}
	defer l.mu.Unlock()

	l.drainCompletions()
	if l.hasDeferred() {
		l.post()
	}
	return l.hasDeferred()
}

func (l *link) hasDeferred() bool {
	if l.ended || l.err != nil {
		return false
	}
	return len(l.row) > 0 || l.credit > 0 || l.flags != 0
}

// drainCompletions processes all available completions.
func (l *link) drainCompletions() {
	for n := len(l.polled); n == len(l.polled) && !l.ended; {
		n = l.pair.Poll(l.polled[:])
		for _, c := range l.polled[:n] {
			switch {
			case c.Status != 0:
				l.fail(c.Status)
			case c.ID != ibv.Received:
				l.done = c.ID
			default:
				l.receive(c.Immediate)
			}
		}
	}
}

// receive decodes the immediate value of an incoming RDMA write, and records the new slots and row
// that it announces.
func (l *link) receive(immediate uint32) {
	for lane := range l.arrived.Slots {
		l.arrived.Slots[lane].Add(uint64(immediate >> (lane * countBits) & maxCount))
	}
	if immediate&immRow != 0 {
		l.arrived.Rows.Add(1)
	}

	// Count the wakeup last, so that a reader that sees it also sees what has arrived.
	l.m.wakeups.Add(1)
}

// Stop implements onesided.Network. Data that has already arrived remains readable.
func (l *link) Stop() {
	l.m.remove(l)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.drainCompletions()
	l.ended = true
	l.pair.Close()
}

func (l *link) reason() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.err
}
