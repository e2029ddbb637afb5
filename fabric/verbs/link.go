package verbs

import (
	"sync"
	"unsafe"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/onesided"
	"github.com/raftdv/dv/fabric/verbs/internal/ibv"
)

// What an immediate says; see the package's comment.
const (
	countBits = 10
	maxCount  = 1<<countBits - 1
	immRow    = 1 << 30
	immWake   = 1 << 31

	// spareRequests are requests beyond those for slots: credit and rows.
	spareRequests = 512
	// maxRows bounds the rows that are under way. The next ones wait, and replace each other.
	maxRows = 16
)

// inlineSizes are what cards are asked to copy; some can do as little as the last. Credit fits.
var inlineSizes = [...]int{256, 96, 48}

// queuePair is an *ibv.QueuePair.
type queuePair interface {
	Connect(peer ibv.End, path ibv.Path) error
	Post(chain []ibv.Write) error
	Poll(to []ibv.Completion) int
	Arm() error
	Close()
}

// link is what members write by to each other's memory. It implements onesided.Network.
type link struct {
	m         *medium
	pair      queuePair
	near, far []byte
	inline    int // bytes that the card copies when a write is posted. A row, which changes, is sent in such pieces
	arrived   onesided.Arrived
	failed    func() // ends the meeting

	mu          sync.Mutex // guards the fields below, and in far the credit and the row
	ended       bool
	err         error // the queue pair has failed
	chain       []ibv.Write
	unannounced [fabric.Lanes]uint32 // slots of the chain, and of those before it, that no immediate has told of
	row         []byte               // waits for room; empty: none does
	rowAt       int
	rows        int             // posted
	rowEnds     [maxRows]uint64 // done, when the last rows are
	flags       uint32          // what else the next immediate says
	credit      int             // length of the new credit at the front of far; 0: the peer knows it
	posted      uint64          // writes
	done        uint64          // of these have completed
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

// hasRoom reports whether n more writes can be under way.
func (l *link) hasRoom(n int) bool {
	if l.inFlight()+n > l.m.depth {
		l.drainCompletions()
	}
	return l.inFlight()+n <= l.m.depth
}

func (l *link) inFlight() int { return int(l.posted-l.done) + len(l.chain) }

// WriteSlot implements onesided.Network.
func (l *link) WriteSlot(lane fabric.Lane, b []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.unannounced[lane] == maxCount { // now, not before: the chain's last write may have to tell more
		l.notify()
	}
	l.unannounced[lane]++
	l.add(int(uintptr(unsafe.Pointer(unsafe.SliceData(b)))-uintptr(unsafe.Pointer(unsafe.SliceData(l.far)))), len(b))
}

// add has the chain write a part of far.
func (l *link) add(at, n int) {
	l.chain = append(l.chain, ibv.Write{Offset: uint32(at), Length: uint32(n)})
}

// notify has the last write of the chain tell the peer what has come.
func (l *link) notify() {
	w := &l.chain[len(l.chain)-1]
	w.Notify, w.Immediate = true, l.flags
	for lane, n := range l.unannounced {
		w.Immediate |= n << (lane * countBits)
	}
	l.flags, l.unannounced = 0, [fabric.Lanes]uint32{}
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
	l.rowAt, l.row = at, append(l.row[:0], b...)
	l.send()
}

// Flush implements onesided.Network.
func (l *link) Flush() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.send()
}

// wakePeer has the peer look.
func (l *link) wakePeer() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.flags |= immWake
	l.send()
}

// send posts. If something has to wait, the reader, which may sleep, looks after it from now on.
func (l *link) send() {
	l.post()
	if l.hasDeferred() {
		l.m.Wake()
	}
}

// post posts the chain, with the row and the credit if they are new and there is room. What has none waits for the next look.
func (l *link) post() {
	if l.ended || l.err != nil {
		return
	}
	if n := len(l.row); n > 0 && l.rowFits() {
		copy(l.far[l.rowAt:], l.row)
		for at := 0; at < n; at += l.inline {
			l.add(l.rowAt+at, min(l.inline, n-at))
		}
		l.row, l.flags = l.row[:0], l.flags|immRow
		l.rowEnds[l.rows%maxRows] = l.posted + uint64(len(l.chain))
		l.rows++
	}
	tell := l.flags != 0 || l.unannounced != [fabric.Lanes]uint32{}
	if (l.credit > 0 || tell && len(l.chain) == 0) && l.hasRoom(1) { // a write of nothing can tell, too
		l.add(0, l.credit)
		l.credit = 0
	}
	n := len(l.chain)
	if n == 0 {
		return
	}
	if tell {
		l.notify()
	}
	l.posted += uint64(n)
	l.chain[n-1].Signal, l.chain[n-1].ID = true, l.posted
	err := l.pair.Post(l.chain)
	l.chain = l.chain[:0]
	if err != nil {
		l.fail(err)
	}
}

// rowFits reports whether the row can be under way, too.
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

// end ends a link whose device has failed.
func (l *link) end(why error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.fail(why)
}

// poll takes what has completed, and posts what has waited for that. It reports whether something still waits. wait: also when
// another goroutine is at it.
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
	return !l.ended && l.err == nil && (len(l.row) > 0 || l.credit > 0 || l.flags != 0)
}

// drainCompletions takes what has completed.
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

// receive takes an immediate: what it tells of is there.
func (l *link) receive(immediate uint32) {
	for lane := range l.arrived.Slots {
		l.arrived.Slots[lane].Add(uint64(immediate >> (lane * countBits) & maxCount))
	}
	if immediate&immRow != 0 {
		l.arrived.Rows.Add(1)
	}
	l.m.wakeups.Add(1)
}

// Stop implements onesided.Network. What has come can still be read.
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
