package stream

import (
	"encoding/binary"
	"sync"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/port"
)

// A chunk is a buffer of complete wire frames that are written together.
type chunk struct {
	b           []byte // has a capacity of at least chunkLen or shortChunkLen
	off         int    // bytes at the start of b that were written or expired
	next        *chunk
	begun       uint64 // 1 + sequence number of the last frame that starts in this chunk, or 0
	ended       uint64 // 1 + sequence number of the last frame that ends in this chunk, or 0
	checksummed bool   // the checksums of the frames have been computed
}

func (k *chunk) len() int { return len(k.b) - k.off }

var (
	chunkPool      = sync.Pool{New: func() any { return &chunk{b: make([]byte, 0, chunkLen)} }}
	shortChunkPool = sync.Pool{New: func() any { return &chunk{b: make([]byte, 0, shortChunkLen)} }}
)

// poolFor returns the pool of the chunks with the given capacity.
func poolFor(size int) *sync.Pool {
	if size < chunkLen {
		return &shortChunkPool
	}
	return &chunkPool
}

func newChunk(size int) *chunk { return poolFor(size).Get().(*chunk) }

func (k *chunk) free() {
	*k = chunk{b: k.b[:0]}
	poolFor(cap(k.b)).Put(k)
}

// An entry describes a frame that was accepted but not yet acknowledged.
type entry struct {
	ticket uint64
	at     int64 // when the frame was accepted
	weight int   // size counted against Queue.Bytes, or 0 if the frame expired
	wire   int   // encoded size in bytes
}

// A sendLane is the send queue of one lane on one connection. It is guarded by sendConn.mu.
//
// Its sequence numbers satisfy acked ≤ taken ≤ begun ≤ next, and entries describes the frames from
// acked to next-1. The chunks hold the frames from begun onwards, preceded by any unwritten
// fragments of the previous frame.
type sendLane struct {
	bound    Queue
	chunkLen int // the most that one write takes from the lane
	window   int // current limit on unacknowledged bytes, at most bound.Window
	head     *chunk
	tail     *chunk
	entries  port.Queue[entry]
	weight   int // total size of the entries, counted against Queue.Bytes

	first uint64 // first sequence number on this connection
	next  uint64 // sequence number for the next accepted frame
	begun uint64 // all earlier frames are at least partly written
	taken uint64 // all earlier frames are completely written
	acked uint64 // all earlier frames are acknowledged

	wire      uint64 // total bytes written
	wireAcked uint64 // total bytes acknowledged
	ackSeen   uint64 // sequence number in the last ack

	// The range of expired frames that the receiver has not been told about.
	voidFirst uint64
	voidCount uint64
}

func (l *sendLane) start(next uint64, bound Queue) {
	l.bound = bound
	l.chunkLen = chunkLen
	l.window = bound.Window

	l.first = next
	l.next = next
	l.begun = next
	l.taken = next
	l.acked = next
}

// hasCredit reports whether the lane's queue limits allow another frame. weight is the frame's size
// as counted against Queue.Bytes.
func (l *sendLane) hasCredit(weight int) bool {
	// An empty lane accepts any frame, or one larger than the limit could never be sent.
	return l.entries.Len() < l.bound.Frames && (l.weight == 0 || l.weight+weight <= l.bound.Bytes)
}

// chunkFor returns the last chunk, after adding a new chunk if n more bytes would not fit.
func (l *sendLane) chunkFor(n int) *chunk {
	k := l.tail
	if k == nil || len(k.b)+n > l.chunkLen {
		k = newChunk(l.chunkLen)
		if l.tail == nil {
			l.head = k
		} else {
			l.tail.next = k
		}
		l.tail = k
	}
	return k
}

// append sets the link sequence number in h and queues the encoded frame, fragmenting it if
// necessary.
func (l *sendLane) append(h *fabric.Header, prefix, body []byte, e entry) {
	h.Link = l.next
	l.next++

	if len(body) <= fragmentLen {
		k := l.chunkFor(fabric.FrameSize(h, prefix, body))
		before := len(k.b)
		k.b = fabric.AppendFrameNoChecksum(k.b, h, prefix, body)
		k.begun = l.next
		k.ended = l.next
		e.wire = len(k.b) - before
	} else {
		e.wire = l.appendFragments(h, prefix, body)
	}

	l.weight += e.weight
	l.entries.Push(e)
}

func (l *sendLane) appendFragments(h *fabric.Header, prefix, body []byte) (wire int) {
	has := h.Has
	h.Has |= fabric.HasFragment
	h.Fragment = fabric.Fragment{Count: fragmentCount(len(body), fragmentLen), Total: uint64(len(body))}

	for len(body) > 0 {
		n := min(fragmentLen, len(body))
		k := l.chunkFor(fabric.FrameSize(h, prefix, body[:n]))
		before := len(k.b)
		k.b = fabric.AppendFrameNoChecksum(k.b, h, prefix, body[:n])
		wire += len(k.b) - before

		if h.Fragment.Index == 0 {
			k.begun = l.next
		}
		h.Fragment.Index++
		body = body[n:]
		prefix = nil // Only the first fragment carries the prefix.
		if len(body) == 0 {
			k.ended = l.next
		}
	}

	// The caller reuses the header.
	h.Has = has
	return wire
}

func fragmentCount(body, size int) uint32 {
	return uint32((body + size - 1) / size)
}

// ready returns the next chunk to write, or nil if there is none or the window is full.
func (l *sendLane) ready() *chunk {
	if l.limited() {
		return nil
	}
	return l.head
}

// limited reports whether the window prevents the next chunk from being written.
func (l *sendLane) limited() bool {
	// With nothing in flight, even a chunk that exceeds the window may be written.
	if l.head == nil || l.wire <= l.wireAcked {
		return false
	}
	return l.wire-l.wireAcked+uint64(l.head.len()) > uint64(l.window)
}

// pop removes the first chunk, which must exist.
func (l *sendLane) pop() *chunk {
	k := l.head
	l.head = k.next
	if l.head == nil {
		l.tail = nil
	}
	k.next = nil
	return k
}

// take removes the chunk that ready returned and counts it as written.
func (l *sendLane) take() *chunk {
	k := l.pop()
	l.wire += uint64(k.len())
	l.begun = max(l.begun, k.begun)
	l.taken = max(l.taken, k.ended)
	return k
}

// takeVoid appends a placeholder frame (KindVoid) that tells the receiver which frames expired
// before they could be sent.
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

// overdue reports whether a written but unacknowledged frame was accepted before the given time.
func (l *sendLane) overdue(before int64) bool {
	for i := range int(l.begun - l.acked) {
		if e := l.entries.At(i); e.weight > 0 {
			return e.at < before
		}
	}
	return false
}

// expire drops the oldest unwritten frame if it was accepted before the given time, and returns its
// entry.
func (l *sendLane) expire(before int64) (e entry, ok bool) {
	seq := max(l.begun, l.voidFirst+l.voidCount)
	if seq >= l.next || l.begun != l.taken { // A partly written frame must be completed first.
		return entry{}, false
	}
	p := l.entries.At(int(seq - l.acked))
	if p.at >= before {
		return entry{}, false
	}

	// The entry stays in the queue, without weight, because entries are indexed by sequence number.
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

// discard drops the first n queued bytes.
func (l *sendLane) discard(n int) {
	for n > 0 {
		k := l.head
		m := min(n, k.len())
		k.off += m
		n -= m
		if k.len() > 0 {
			return
		}
		l.pop().free()
	}
}

// release removes at most limit entries with sequence numbers below upTo, and calls visit for each
// entry that has not expired.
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
	for l.head != nil {
		l.pop().free()
	}
}
