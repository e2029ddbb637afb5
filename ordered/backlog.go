package ordered

import (
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
)

const (
	// segmentBytes is the size at which a segment of the backlog is written to disk.
	segmentBytes = 256 << 10
	// maxReleased bounds the messages that are passed to the event queue at once. A queue that is far
	// above its limit would stay full until the member is excluded.
	maxReleased = 128
	// maxUnwrittenSegments bounds the data that waits in memory for a slow disk, in segments.
	maxUnwrittenSegments = 64
	// A member that is catching up may admit slackSegments segments at once. Beyond that, its backlog
	// must shrink by one byte for every catchUpRatio bytes that the application receives.
	slackSegments = 16
	catchUpRatio  = 4
)

// A backlog keeps ordered events, mostly on disk, while the application cannot take them because of
// a state transfer. The group therefore does not wait for a joiner or a donor. At other times,
// events pass through it without delay.
type backlog struct {
	segmentBytes int
	limit        int64
	out          *serviceOutput

	queue []*backlogEntry // entries that the application will receive
	// held is empty except on a joiner, where it begins with a mark. The position of the snapshot
	// determines which suffix of it is appended to queue.
	held      []*backlogEntry
	recovered bool // whether the application has yet to learn of a recovery; see Event.Recovered
	callbacks int  // callbacks that have been queued and have not returned

	bytes     int64 // total size of queue and held
	allowance int64 // size above which a member that is catching up admits no frames
	unwritten int   // bytes of pending writes
	reading   bool  // whether queue[0] is being read from disk
	lastFile  uint64
	passed    fabric.Timestamp // all messages up to this timestamp have been released
	err       error            // a failure of the disk
}

// A backlogEntry is a segment of consecutive small messages, any other single event, or a mark. A
// mark is a position at which a donor may have taken a snapshot. Its event is the view that the
// application receives if it starts there.
type backlogEntry struct {
	event *Event // nil for a segment
	mark  position
	size  int // An event counts as a full segment, which bounds the number of entries.

	data     []byte // encoded messages, or nil while they are on disk
	file     string
	checksum uint32
}

// active reports whether events are being delayed.
func (b *backlog) active() bool {
	return len(b.queue) > 0 || len(b.held) > 0 || b.callbacks > 0
}

// isFull reports whether the member must stop admitting frames.
func (b *backlog) isFull() bool {
	if b.unwritten > maxUnwrittenSegments*b.segmentBytes {
		return true
	}
	// A joiner must keep admitting frames, because the commit of its snapshot is one of them.
	return len(b.held) == 0 && b.bytes > min(b.allowance, b.limit)
}

// updateAllowance lets the backlog grow for as long as the application has to wait. Afterwards the
// allowance only shrinks, so the member catches up even if the others could go faster.
func (b *backlog) updateAllowance() {
	if len(b.held) > 0 || b.callbacks > 0 {
		b.allowance = b.bytes + int64(slackSegments*b.segmentBytes)
	}
}

// add appends a copy of e.
func (b *backlog) add(e *Event) {
	list := &b.queue
	if len(b.held) > 0 {
		list = &b.held
	}
	if e.callback != nil {
		b.callbacks++
	}

	switch {
	case !b.active():
		b.out.ready = append(b.out.ready, *e)
	case e.View != nil || e.Large != nil || e.callback != nil:
		b.push(list, &backlogEntry{event: new(*e), size: b.segmentBytes})
	default:
		b.addMessage(list, e)
	}
}

// addMessage appends a small message to the open segment of a list, and starts one if necessary.
func (b *backlog) addMessage(list *[]*backlogEntry, e *Event) {
	segment := openSegment(*list)
	if segment == nil {
		segment = &backlogEntry{}
		b.push(list, segment)
	}

	segment.data = appendEvent(segment.data, e)
	b.bytes += int64(len(segment.data) - segment.size)
	segment.size = len(segment.data)

	if segment.size >= b.segmentBytes {
		b.write(segment)
	}
}

// openSegment returns the last entry if it is a segment that has never been written, or else nil.
func openSegment(list []*backlogEntry) *backlogEntry {
	if n := len(list); n > 0 && list[n-1].event == nil && list[n-1].file == "" {
		return list[n-1]
	}
	return nil
}

func (b *backlog) push(list *[]*backlogEntry, e *backlogEntry) {
	// Only the last entry can grow, so the previous one need not stay in memory.
	if last := openSegment(*list); last != nil {
		b.write(last)
	}
	*list = append(*list, e)
	b.bytes += int64(e.size)
}

// write moves a segment to disk.
func (b *backlog) write(e *backlogEntry) {
	b.lastFile++
	e.file = fmt.Sprint("backlog-", b.lastFile)
	e.checksum = crc32.ChecksumIEEE(e.data)

	b.unwritten += e.size
	done := func(op *diskOp) {
		b.unwritten -= e.size
		if b.err == nil {
			b.err = op.err
		}
	}

	// Disk operations run in order, so the segment may be read back before done is called.
	b.out.disk = append(b.out.disk, &diskOp{kind: diskWrite, name: e.file, data: e.data, done: done})
	e.data = nil
}

// hold adds a mark, and withholds all following events until resume or discardHeld is called. The
// timestamp is zero for a mark at the beginning of a view.
func (b *backlog) hold(at position, v *barrier.View, t fabric.Timestamp) {
	b.push(&b.held, &backlogEntry{
		mark:  at,
		event: &Event{View: &barrier.Installed{View: v, Member: true}, Timestamp: t},
		size:  b.segmentBytes,
	})
}

// discardBefore discards the held events before a mark, and reports whether the mark exists.
func (b *backlog) discardBefore(at position) bool {
	i := slices.IndexFunc(b.held, func(e *backlogEntry) bool { return e.mark == at })
	if i < 0 || at.isZero() { // The zero position matches every entry that is not a mark.
		return false
	}
	b.discard(i)
	return true
}

func (b *backlog) discardHeld() { b.discard(len(b.held)) }

func (b *backlog) discard(n int) {
	for _, e := range b.held[:n] {
		b.bytes -= int64(e.size)
		b.out.remove(e.file)
		if e.event != nil && e.event.Large != nil {
			b.out.remove(e.event.Large.file.name)
		}
	}
	b.held = slices.Delete(b.held, 0, n)
}

// resume queues the callback unless it is nil, then the view of the first mark, and then the held
// events.
func (b *backlog) resume(restore *callback) {
	held := b.held
	held[0].event.Recovered = b.recovered
	b.held = nil
	b.recovered = false

	if restore != nil {
		b.add(&Event{callback: restore})
	}

	for i, e := range held {
		b.bytes -= int64(e.size) // push counts the entry again.
		// Later marks are starting points that were not needed.
		if i == 0 || e.mark.isZero() {
			b.push(&b.queue, e)
		}
	}
}

func (b *backlog) canRelease() bool {
	return len(b.queue) > 0 && !b.reading
}

// release passes the next events to the application, or starts to read them from disk.
func (b *backlog) release() {
	e := b.queue[0]
	switch {
	case e.event != nil:
		b.out.ready = append(b.out.ready, *e.event)
	case e.data == nil:
		b.read(e)
		return
	}

	// A single event has no data, so it skips this loop and is released in full.
	d := decoder{rest: e.data}
	for n := 0; n < maxReleased && len(d.rest) > 0; n++ {
		event := d.event()
		b.out.ready = append(b.out.ready, event)
		// The next message may have the same timestamp and another sender.
		b.passed = timestampBefore(event.Timestamp)
	}

	released := int64(e.size - len(d.rest))
	b.bytes -= released
	b.allowance -= released / catchUpRatio

	e.data = d.rest
	e.size = len(d.rest)
	if e.size == 0 {
		b.out.remove(e.file)
		b.queue[0] = nil
		b.queue = b.queue[1:]
	}
}

func (b *backlog) read(e *backlogEntry) {
	b.reading = true
	done := func(op *diskOp) {
		// After a failure, reading stays set, so that nothing beyond the gap is released.
		switch {
		case b.err != nil:
		case op.err != nil:
			b.err = op.err
		case crc32.ChecksumIEEE(op.data) != e.checksum:
			b.err = fmt.Errorf("file %s is corrupt", e.file)
		default:
			e.data = op.data
			b.reading = false
		}
	}
	b.out.disk = append(b.out.disk, &diskOp{kind: diskRead, name: e.file, length: e.size, done: done})
}

func appendEvent(dst []byte, e *Event) []byte {
	dst = appendInstance(dst, e.From)
	dst = appendUints(dst, uint64(e.Class), e.Seq)
	dst = appendUints(dst, uint64(e.Timestamp.Time), uint64(e.Timestamp.Logical))
	dst = appendUints(dst, bit(e.Safe), bit(e.Relayed), uint64(e.WaitedFor))
	return appendBytes(dst, e.Body)
}

func (d *decoder) event() Event {
	return Event{
		From:      d.instance(),
		Class:     fabric.Class(d.uint()),
		Seq:       d.uint(),
		Timestamp: fabric.Timestamp{Time: int64(d.uint()), Logical: uint32(d.uint())},
		Safe:      d.uint() == 1,
		Relayed:   d.uint() == 1,
		WaitedFor: d.member(),
		Body:      d.bytes(),
	}
}
