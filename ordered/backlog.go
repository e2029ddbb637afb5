package ordered

import (
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/viewchange"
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
// a state transfer. The group therefore need not stop for a joiner or a donor. At other times,
// events pass through it without delay.
type backlog struct {
	*local
	replica *replica // receives the events that leave the backlog

	queue []*backlogEntry // entries that the application will receive
	// held is empty except on a joiner, where it begins with a mark. The position of the archive
	// determines which suffix of it is appended to queue.
	held        []*backlogEntry
	downloading bool // whether an archive is arriving

	bytes     int64 // total size of queue and held
	allowance int64 // size above which a member that is catching up admits no frames
	unwritten int   // bytes of pending writes
	lastFile  uint64
	passed    fabric.Timestamp // all messages up to this timestamp have been released
	err       error            // a failure of the disk
}

// A backlogEntry is a segment of consecutive events, a single event, the start of a received archive, a
// request for an archive, or a mark. A mark is a position at which a donor may have been assigned. Its event
// is the notice that the application receives if it starts there.
type backlogEntry struct {
	event   *event
	archive *archiveIndex
	request *archiveRequest
	mark    position
	size    int // Anything but a segment counts as a full one, which bounds the number of entries.

	data     []byte // encoded events, or nil while they are on disk
	file     string // holds the segment, or is the archive from which it came
	checksum uint32
	reading  bool
}

// An archiveRequest stands for an archive that the local member prepares once all earlier events have left
// the backlog.
type archiveRequest struct {
	upload uint64
	from   version // what the joiners have, or zero
}

// active reports whether events are being delayed.
func (b *backlog) active() bool {
	return len(b.queue) > 0 || len(b.held) > 0 || b.replica.callbacks > 0
}

// isDiskBehind reports whether too many segments are waiting in memory for the disk.
func (b *backlog) isDiskBehind() bool { return b.unwritten > maxUnwrittenSegments*b.cfg.segmentBytes }

// isFull reports whether the member must slow the senders down.
func (b *backlog) isFull() bool {
	return !b.mayGrow() && b.bytes > min(b.allowance, b.cfg.maxBacklog)
}

// mayGrow reports whether the member is waiting for something that slower senders would not speed up: the
// donor's snapshot, the commit of its archive, or a callback.
func (b *backlog) mayGrow() bool {
	if len(b.held) > 0 {
		return !b.downloading
	}
	return b.replica.callbacks > 0 && b.bytes <= b.cfg.maxBacklog
}

// updateAllowance lets the backlog grow for as long as the application has to wait. Afterwards the
// allowance only shrinks, so the member catches up even if the others could go faster.
func (b *backlog) updateAllowance() {
	if b.mayGrow() {
		b.resetAllowance()
	}
}

func (b *backlog) resetAllowance() { b.allowance = b.bytes + int64(slackSegments*b.cfg.segmentBytes) }

// add appends a copy of e.
func (b *backlog) add(e *event) {
	list := &b.queue
	if len(b.held) > 0 {
		list = &b.held
	}

	switch {
	case !b.active():
		b.replica.accept(e)
	case e.View != nil || e.Large != nil || e.query != nil:
		b.push(list, &backlogEntry{event: new(*e), size: b.cfg.segmentBytes})
	default:
		b.addMessage(list, e)
	}
}

// addRequest appends a request, which run later returns. The local member must be current.
func (b *backlog) addRequest(r *archiveRequest) {
	b.push(&b.queue, &backlogEntry{request: r, size: b.cfg.segmentBytes})
}

// addMessage appends a small message to the open segment of a list, and starts one if necessary.
func (b *backlog) addMessage(list *[]*backlogEntry, e *event) {
	segment := openSegment(*list)
	if segment == nil {
		segment = &backlogEntry{}
		b.push(list, segment)
	}

	segment.data = appendEvent(segment.data, e)
	b.bytes += int64(len(segment.data) - segment.size)
	segment.size = len(segment.data)

	if segment.size >= b.cfg.segmentBytes {
		b.write(segment)
	}
}

// openSegment returns the last entry if it is a segment that has never been written, or else nil.
func openSegment(list []*backlogEntry) *backlogEntry {
	if n := len(list); n > 0 && list[n-1].data != nil && list[n-1].file == "" {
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

// hold adds a mark, and withholds all following events until resume or discardHeld is called.
func (b *backlog) hold(at position, v *viewchange.View) {
	b.push(&b.held, &backlogEntry{
		mark:  at,
		event: &event{View: &viewchange.Installed{View: v, Member: true}, Notice: true},
		size:  b.cfg.segmentBytes,
	})
}

// discardBefore discards the held events before a mark, and reports whether the mark exists.
func (b *backlog) discardBefore(at position) bool {
	i := slices.IndexFunc(b.held, func(e *backlogEntry) bool { return e.mark == at })
	if i < 0 || at.isZero() { // The zero position matches every entry that is not a mark.
		return false
	}
	b.held = b.discard(b.held, i)
	return true
}

func (b *backlog) discardHeld() { b.held = b.discard(b.held, len(b.held)) }

func (b *backlog) discardQueue() { b.queue = b.discard(b.queue, len(b.queue)) }

// discard removes the first n entries from list.
func (b *backlog) discard(list []*backlogEntry, n int) []*backlogEntry {
	for _, e := range list[:n] {
		b.bytes -= int64(e.size)
		b.files.release(e.file)
		if e.event != nil {
			b.files.release(e.event.file().name)
		}
	}
	return slices.Delete(list, 0, n)
}

// resume queues the entries of first, then the notice of the first mark, and then the held events.
// See Event.Recovered for the other parameter.
func (b *backlog) resume(first []*backlogEntry, recovered bool) {
	held := b.held
	held[0].event.Recovered = recovered
	b.held = nil

	for _, e := range first {
		b.push(&b.queue, e)
	}
	for i, e := range held {
		b.bytes -= int64(e.size) // push counts the entry again.
		// Later marks are starting points that were not needed.
		if i == 0 || e.mark.isZero() {
			b.push(&b.queue, e)
		}
	}
	b.resetAllowance()
}

// canRelease reports whether there are delayed events for which the next stages have space.
func (b *backlog) canRelease(queue usage) bool {
	isReady := len(b.queue) > 0 && !b.queue[0].reading
	return isReady && !queue.full && b.replica.hasRoom()
}

// run passes delayed events on as far as there is space. It returns the request whose turn has come, or nil.
func (b *backlog) run(queue usage, downloading bool) (due *archiveRequest) {
	b.downloading = downloading
	b.updateAllowance()
	if b.canRelease(queue) {
		due = b.queue[0].request
		b.release()
	}

	if b.err != nil {
		b.fail(fmt.Errorf("access the backlog of messages: %w", b.err))
	} else if len(b.held) > 0 && b.bytes > b.cfg.maxBacklog {
		b.fail(fmt.Errorf("more than %d bytes of messages arrived during the state transfer; "+
			"raise Config.MaxBacklog or reduce the load", b.cfg.maxBacklog))
	}
	return due
}

// release passes the next events on, or starts to read them from disk.
func (b *backlog) release() {
	e := b.queue[0]
	size := e.size
	switch {
	case e.event != nil:
		b.replica.accept(e.event)
		e.size = 0
	case e.archive != nil:
		b.replica.beginArchive(e.archive)
		e.size = 0
	case e.request != nil:
		e.size = 0
	case e.data == nil:
		b.read(e)
		return
	default:
		b.releaseSegment(e)
	}

	released := int64(size - e.size)
	b.bytes -= released
	b.allowance -= released / catchUpRatio

	if e.size == 0 {
		b.files.release(e.file)
		b.queue[0] = nil
		b.queue = b.queue[1:]
	}
}

// releaseSegment passes on the first events of a segment that is in memory.
func (b *backlog) releaseSegment(segment *backlogEntry) {
	d := newDecoder(segment.data)
	for n := 0; n < maxReleased && d.Len() > 0; n++ {
		e := d.event()
		if d.Failed() {
			b.err = fmt.Errorf("%w: cannot decode an event in %s", endpoint.ErrMalformed, segment.file)
			break
		}

		if e.Large != nil {
			// Only an archive has large messages in a segment. They are sections of its file.
			e.Large.file.name = segment.file
			b.files.share(segment.file)
		}
		if e.View == nil {
			// The next message may have the same timestamp and another sender.
			b.passed = endpoint.TimestampBefore(e.Timestamp)
		}
		b.replica.accept(&e)
	}

	segment.data = d.Rest()
	segment.size = d.Len()
}

func (b *backlog) read(e *backlogEntry) {
	e.reading = true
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
			e.reading = false
		}
	}
	b.out.disk = append(b.out.disk, &diskOp{kind: diskRead, name: e.file, length: e.size, done: done})
}
