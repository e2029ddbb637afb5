package stream

import (
	"encoding/binary"
	"sync"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/port"
)

// chunk is a run of whole wire frames of one lane.
type chunk struct {
	b           []byte // capacity chunkLen
	off         int    // what was written or given up
	next        *chunk
	begun       uint64 // sequence after the last frame whose first byte is in here; 0: none
	ended       uint64 // sequence after the last frame whose last byte is in here; 0: none
	checksummed bool   // its frames have their checksums
}

func (k *chunk) len() int { return len(k.b) - k.off }

var chunkPool = sync.Pool{New: func() any { return &chunk{b: make([]byte, 0, chunkLen)} }}

func newChunk() *chunk { return chunkPool.Get().(*chunk) }

func (k *chunk) free() {
	*k = chunk{b: k.b[:0]}
	chunkPool.Put(k)
}

// entry is a frame that was accepted and not acked.
type entry struct {
	ticket uint64
	at     int64 // when it was accepted
	weight int   // against Queue.Bytes; 0: it was given up and resolved
	wire   int   // bytes on the wire
}

// sendLane is one lane of one connection. sendConn.mu guards it.
//
// Invariant: acked ≤ taken ≤ begun ≤ next; entries holds acked to next-1;
// the chunks hold the frames from begun on, and the rest of the one before it.
type sendLane struct {
	bound      Queue
	window     int // bytes that may be on the wire now, at most bound.Window
	head, tail *chunk
	entries    port.Queue[entry]
	weight     int // of entries

	first uint64 // sequence that this connection started with
	next  uint64 // of the frame accepted next
	begun uint64 // frames before it have their first byte on the wire
	taken uint64 // frames before it are on the wire
	acked uint64 // frames before it are acked

	wire      uint64 // bytes on the wire so far
	wireAcked uint64 // of these, taken in by the receiver
	ackSeen   uint64 // sequence of the last ack

	voidFirst, voidCount uint64 // frames given up that the receiver does not know of
}

func (l *sendLane) start(next uint64, bound Queue) {
	l.bound, l.window = bound, bound.Window
	l.first, l.next, l.begun, l.taken, l.acked = next, next, next, next, next
}

// hasCredit reports whether there is credit (F3).
func (l *sendLane) hasCredit(weight int) bool {
	return l.entries.Len() < l.bound.Frames && (l.weight == 0 || l.weight+weight <= l.bound.Bytes)
}

// chunkFor returns a chunk that n bytes can be appended to.
func (l *sendLane) chunkFor(n int) *chunk {
	k := l.tail
	if k == nil || len(k.b)+n > chunkLen {
		k = newChunk()
		if l.tail == nil {
			l.head = k
		} else {
			l.tail.next = k
		}
		l.tail = k
	}
	return k
}

// append encodes a frame; h has everything but the link sequence.
func (l *sendLane) append(h *fabric.Header, patch, body []byte, e entry) {
	h.Link = l.next
	l.next++
	if len(body) <= fragmentLen {
		k := l.chunkFor(fabric.FrameSize(h, patch, body))
		before := len(k.b)
		k.b = fabric.AppendFrameNoChecksum(k.b, h, patch, body)
		k.begun, k.ended = l.next, l.next
		e.wire = len(k.b) - before
	} else {
		e.wire = l.appendFragments(h, patch, body)
	}
	l.weight += e.weight
	l.entries.Push(e)
}

func (l *sendLane) appendFragments(h *fabric.Header, patch, body []byte) (wire int) {
	has := h.Has
	h.Has |= fabric.HasFragment
	h.Fragment = fabric.Fragment{Count: fragmentCount(len(body), fragmentLen), Total: uint64(len(body))}
	for len(body) > 0 {
		n := min(fragmentLen, len(body))
		k := l.chunkFor(fabric.FrameSize(h, patch, body[:n]))
		before := len(k.b)
		k.b = fabric.AppendFrameNoChecksum(k.b, h, patch, body[:n])
		wire += len(k.b) - before
		if h.Fragment.Index == 0 {
			k.begun = l.next
		}
		h.Fragment.Index++
		body, patch = body[n:], nil
		if len(body) == 0 {
			k.ended = l.next
		}
	}
	h.Has = has
	return wire
}

func fragmentCount(body, size int) uint32 { return uint32((body + size - 1) / size) }

// ready returns the chunk to be written next, if the window lets it go.
func (l *sendLane) ready() *chunk {
	if l.limited() {
		return nil
	}
	return l.head
}

// limited reports whether something has to wait for the window.
func (l *sendLane) limited() bool {
	return l.head != nil && l.wire > l.wireAcked && l.wire-l.wireAcked+uint64(l.head.len()) > uint64(l.window)
}

// take removes the chunk that ready returned.
func (l *sendLane) take() *chunk {
	k := l.head
	if l.head = k.next; l.head == nil {
		l.tail = nil
	}
	k.next = nil
	l.wire += uint64(k.len())
	l.begun, l.taken = max(l.begun, k.begun), max(l.taken, k.ended)
	return k
}

// takeVoid appends the frame that stands for those given up.
func (l *sendLane) takeVoid(dst []byte, h *fabric.Header) []byte {
	h.Link = l.voidFirst
	before := len(dst)
	dst = fabric.AppendFrame(dst, h, nil, binary.LittleEndian.AppendUint64(nil, l.voidCount))
	l.wire += uint64(len(dst) - before)
	l.begun = max(l.begun, l.voidFirst+l.voidCount)
	l.taken = max(l.taken, l.begun)
	l.voidCount = 0
	return dst
}

// overdue reports whether a frame that is on the wire was accepted before the given time.
func (l *sendLane) overdue(before int64) bool {
	for i := range int(l.begun - l.acked) {
		if e := l.entries.At(i); e.weight > 0 {
			return e.at < before
		}
	}
	return false
}

// expire gives up the first frame that is not on the wire, if it was accepted
// before the given time, and returns its entry.
func (l *sendLane) expire(before int64) (e entry, ok bool) {
	seq := max(l.begun, l.voidFirst+l.voidCount)
	if seq >= l.next || l.begun != l.taken { // half a frame must be followed by its rest
		return entry{}, false
	}
	p := l.entries.At(int(seq - l.acked))
	if p.at >= before {
		return entry{}, false
	}
	e = *p
	l.discard(e.wire)
	l.weight -= e.weight
	p.weight = 0
	if l.voidCount == 0 {
		l.voidFirst = seq
	}
	l.voidCount++
	return e, true
}

// discard drops the first n bytes of the chunks.
func (l *sendLane) discard(n int) {
	for n > 0 {
		k := l.head
		m := min(n, k.len())
		k.off += m
		n -= m
		if k.len() > 0 {
			return
		}
		if l.head = k.next; l.head == nil {
			l.tail = nil
		}
		k.free()
	}
}

// release pops entries up to the sequence of an ack, at most limit of them, and
// calls visit for each that was not given up.
func (l *sendLane) release(upTo uint64, limit int, visit func(*entry)) {
	for ; l.acked < upTo && limit > 0; limit-- {
		if e := l.entries.At(0); e.weight > 0 {
			l.weight -= e.weight
			visit(e)
		}
		l.entries.Pop()
		l.acked++
	}
}

func (l *sendLane) freeChunks() {
	for k := l.head; k != nil; {
		next := k.next
		k.free()
		k = next
	}
	l.head, l.tail = nil, nil
}
