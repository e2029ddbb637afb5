package stream

import (
	"encoding/binary"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/port"
)

// Send writes to the socket on the caller's goroutine (inline) if the write is at most inlineMax
// bytes and the connection is not busy. It is not busy if the peer has sent something since the
// last write, or if that write is at least inlineIdleTime old. In a request-response exchange this
// saves a goroutine wake-up, which is a third of the CPU time. A continuous stream of sends is left
// to the writer goroutine, which makes larger writes.
const (
	inlineIdleTime = 50 * time.Microsecond
	inlineMax      = 16 << 10
)

// rowState records whether and when the newest row must be sent on a connection.
type rowState uint8

const (
	rowSent rowState = iota
	rowLazy          // send with the next write, or after RowInterval at the latest
	rowDue           // send now
)

// A sendConn is a connection that carries frames to a peer.
type sendConn struct {
	p         *Port
	q         *peer
	conn      net.Conn
	session   Session
	out       io.Writer     // conn, or a backlogWriter for it
	inlineMax int           // the largest write by a caller of Send
	raw       *rawWriter    // for non-blocking writes by callers of Send; nil if unsupported
	wake      chan struct{} // wakes the writer goroutine and gives it the right to write
	done      chan struct{}
	ackDone   chan struct{}

	lossRate lossMeter // its samples are guarded by q.mu

	lastRead   atomic.Int64 // when the ack reader last received data
	clockLead  atomic.Int64 // see Port.ClockLead
	writeStart atomic.Int64 // when the write in progress began, or 0
	inResolve  atomic.Bool  // the ack reader is calling Handler.Resolve
	onTrial    atomic.Bool  // the link is still down; see stall.go

	mu        sync.Mutex // guards the fields below
	failed    error      // why the connection was closed, or nil
	writing   bool       // a goroutine has the exclusive right to write to conn
	opened    bool       // the preface has been sent
	lanes     [fabric.Lanes]sendLane
	header    fabric.Header // reused for encoding
	rest      *chunk        // remainder of a partial inline write
	bulkFirst bool          // the bulk lane precedes the append lane in this write
	lastWrite int64
	askedAt   int64 // when a write last began while no ack was outstanding
	// progressAt is when the peer last acknowledged bytes in any lane. The lanes share this time
	// because a frame waits behind all earlier data on the connection.
	progressAt int64
	row        rowState
	rowsSent   uint64
	rowsAcked  uint64
	probe      bool  // a keep-alive is due
	lastProbe  int64 // identifier of the last keep-alive, which is its send time
	lastEcho   int64 // number of the last keep-alive that was echoed
	windows    windowState

	settled []fabric.Resolution // used only by the ack reader
}

func newSendConn(q *peer, s Session, conn net.Conn, next [fabric.Lanes]uint64) *sendConn {
	c := &sendConn{
		p:         q.p,
		q:         q,
		conn:      conn,
		out:       conn,
		inlineMax: inlineMax,
		session:   s.withSocket(conn),
		wake:      make(chan struct{}, 1),
		done:      make(chan struct{}),
		ackDone:   make(chan struct{}),
		writing:   true,
		probe:     true,
	}
	c.header.Has = s.requiredSections()
	for l := range c.lanes {
		c.lanes[l].start(next[l], c.p.cfg.Queues[l])
	}
	c.setWindows(startShift)

	if c.session.Direct {
		c.raw = newRawWriter(c.session.Socket)
	}
	if c.session.Socket != nil {
		limitSendQueue(c.session.Socket)
	}
	if c.p.cfg.ShortQueue {
		c.keepQueueShort()
	}

	// The last row may have been lost with an earlier connection.
	if c.p.rows.published() && !c.q.withheld.Load() {
		c.row = rowDue
	}
	c.lastRead.Store(c.p.now())
	return c
}

// enqueue queues a frame, or returns the reason why the frame is refused.
func (c *sendConn) enqueue(o *fabric.Outgoing, prefix []byte, now int64) error {
	weight := frameOverhead + len(prefix) + len(o.Body)
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.failed != nil || c.onTrial.Load() {
		return fabric.ErrLinkDown
	}
	l := &c.lanes[o.Lane]
	if !l.hasCredit(weight) {
		c.q.stats.Lane[o.Lane].NoCredit.Add(1)
		return fabric.ErrNoCredit
	}

	port.FillHeader(&c.header, o)
	l.append(&c.header, prefix, o.Body, entry{ticket: o.Ticket, at: now, weight: weight})
	return nil
}

// flush writes the queued data inline or wakes the writer goroutine.
func (c *sendConn) flush(now int64) {
	c.mu.Lock()
	if c.writing || !c.pending() {
		c.mu.Unlock()
		return
	}
	c.writing = true

	if c.raw == nil || c.busy(now) {
		c.mu.Unlock()
		c.wake <- struct{}{}
		return
	}

	k := c.takeLocked(now)
	c.mu.Unlock()
	c.writeInline(k)
}

// busy reports whether the last write was recent and the peer has sent nothing since. See
// inlineIdleTime. c.mu must be held.
func (c *sendConn) busy(now int64) bool {
	return now-c.lastWrite < int64(inlineIdleTime) && c.q.lastRead.Load() < c.lastWrite
}

// writeInline makes one non-blocking write and leaves any remainder to the writer goroutine.
func (c *sendConn) writeInline(k *chunk) {
	var n int
	var err error
	if k.len() <= c.inlineMax {
		n, err = c.raw.write(c.withChecksums(k))
		c.q.stats.BytesSent.Add(uint64(n))
	}

	c.mu.Lock()
	k.off += n
	if k.len() > 0 {
		c.rest = k
	} else {
		k.free()
	}
	if err == nil && c.failed == nil && !c.pending() {
		c.writing = false
		c.mu.Unlock()
		return
	}
	c.mu.Unlock()

	// Pass the right to write to the writer goroutine, which either writes the rest or tears the
	// connection down.
	if err != nil {
		c.fail(err)
	}
	c.wake <- struct{}{}
}

// withChecksums returns the unwritten bytes of k, after filling in the checksums if the session
// needs them. Computing them at write time keeps the work outside the lock and, under load, out of
// the caller of Send.
func (c *sendConn) withChecksums(k *chunk) []byte {
	if c.session.Checksum && !k.checksummed {
		fabric.SetChecksums(k.b[k.off:])
		k.checksummed = true
	}
	return k.b[k.off:]
}

// writeLoop is the writer goroutine. It runs until the connection is shut down.
func (c *sendConn) writeLoop() {
	for range c.wake {
		for k := c.take(); k != nil; k = c.take() {
			if err := c.write(k); err != nil {
				c.fail(err)
			}
		}
		if c.isFailed() {
			break
		}
	}
	c.tearDown()
}

func (c *sendConn) write(k *chunk) error {
	n, err := c.out.Write(c.withChecksums(k))
	c.writeStart.Store(0)
	c.q.stats.BytesSent.Add(uint64(n))
	k.free()
	return err
}

// take returns the next chunk for the writer goroutine to write. If there is none, it clears
// c.writing, so that another goroutine may write, and returns nil. If the connection has failed, it
// returns nil and leaves c.writing set.
func (c *sendConn) take() *chunk {
	now := c.p.now()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.failed != nil {
		return nil
	}

	k := c.takeLocked(now)
	if k == nil {
		c.writing = false
		return nil
	}
	c.writeStart.Store(now)
	return k
}

func (c *sendConn) isFailed() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.failed != nil
}

// pending reports whether anything can be written now.
func (c *sendConn) pending() bool {
	if c.rest != nil || !c.opened {
		return true
	}
	if c.probe || c.wantsProbe() {
		return true
	}
	if c.row == rowDue && c.rowFits() {
		return true
	}

	for i := range c.lanes {
		if l := &c.lanes[i]; l.voidCount > 0 || l.ready() != nil {
			return true
		}
	}
	return false
}

// awaitsAck reports whether the peer has yet to acknowledge something that was written. c.mu must be held.
func (c *sendConn) awaitsAck() bool {
	for i := range c.lanes {
		if l := &c.lanes[i]; l.wire > l.wireAcked {
			return true
		}
	}
	return c.rowsSent > c.rowsAcked || c.lastProbe > c.lastEcho
}

// rowFits reports whether another row may be sent before earlier rows are acknowledged.
func (c *sendConn) rowFits() bool {
	return c.rowsSent-c.rowsAcked < rowWindow
}

// takeLocked assembles the data for one write. It takes the port's own frames (such as keep-alives)
// first and then the lanes in priority order, merging chunks up to mergeLen bytes. No write is much
// larger than one chunk, which bounds how long a control frame waits.
func (c *sendConn) takeLocked(now int64) *chunk {
	c.lastWrite = now
	if !c.awaitsAck() {
		c.askedAt = now
	}

	// A partial write may have ended inside a frame, so nothing can overtake its remainder.
	if k := c.rest; k != nil {
		c.rest = nil
		return k
	}

	out := c.takeProtocolFrames()
	for _, lane := range c.order() {
		l := &c.lanes[lane]
		k := l.ready()
		switch {
		case k == nil:
		case out == nil:
			out = l.take()
		case out.len()+k.len() <= mergeLen:
			l.take()
			out.b = append(out.b, k.b[k.off:]...)
			k.free()
		default:
			return out
		}
	}

	// A row that could wait joins a write that happens anyway.
	hasRoom := out != nil && out.len() <= mergeLen
	if hasRoom && c.row == rowLazy && c.rowFits() {
		c.takeRow(out)
	}
	return out
}

// order returns the lanes in priority order. If the append and bulk lanes both have a backlog, they
// alternate so that neither starves.
func (c *sendConn) order() [fabric.Lanes]fabric.Lane {
	if c.lanes[fabric.LaneAppend].head != nil && c.lanes[fabric.LaneBulk].head != nil {
		c.bulkFirst = !c.bulkFirst
		if c.bulkFirst {
			return [...]fabric.Lane{fabric.LaneControl, fabric.LaneBulk, fabric.LaneAppend}
		}
	}
	return [...]fabric.Lane{fabric.LaneControl, fabric.LaneAppend, fabric.LaneBulk}
}

// takeProtocolFrames returns a chunk with the pending frames that the port itself generates: the
// preface, a keep-alive, the row, and void frames. It returns nil if none is pending.
func (c *sendConn) takeProtocolFrames() (out *chunk) {
	need := func() *chunk {
		if out == nil {
			out = newChunk(chunkLen)
		}
		return out
	}

	if !c.opened {
		c.opened = true
		c.appendProtocolFrame(need(), fabric.KindCredit, c.preface().append(nil))
		if c.onTrial.Load() {
			c.appendPadding(out)
		}
	}

	if c.probe || c.wantsProbe() {
		// A keep-alive is identified by its send time, which must increase. Read the clock again,
		// because the caller read it before locking and its value may be out of date.
		c.probe = false
		c.lastProbe = max(c.p.now(), c.lastProbe+1)
		c.onProbeSent()
		c.appendProtocolFrame(need(), fabric.KindKeepalive, binary.LittleEndian.AppendUint64(nil, uint64(c.lastProbe)))
	}

	if c.row == rowDue && c.rowFits() {
		c.takeRow(need())
	}

	// A void frame must precede the later frames of its lane.
	for i := range c.lanes {
		if l := &c.lanes[i]; l.voidCount > 0 {
			h := fabric.Header{Kind: fabric.KindVoid, Lane: fabric.Lane(i), Has: c.session.requiredSections()}
			k := need()
			k.b = l.takeVoid(k.b, &h)
		}
	}
	return out
}

func (c *sendConn) appendProtocolFrame(k *chunk, kind fabric.Kind, body []byte) {
	k.b = fabric.AppendFrame(k.b, &fabric.Header{Kind: kind, Has: c.session.requiredSections()}, nil, body)
}

func (c *sendConn) preface() *preface {
	o := &preface{epoch: c.q.epoch}
	for i := range c.lanes {
		l := &c.lanes[i]
		o.lane[i] = lanePreface{next: l.first, window: uint64(l.bound.Window), frames: uint64(l.bound.Frames)}
	}
	return o
}

// shutdown closes the connection and reports whether this was the first call. Only the first reason
// is recorded. Later frames are refused, and the writer goroutine resolves the queued frames.
func (c *sendConn) shutdown(why error) bool {
	c.mu.Lock()
	first := c.failed == nil
	if first {
		c.failed = &ConnError{Peer: c.q.id, Direction: Sending, Err: why}
	}

	// Take the right to write for good. If another goroutine holds it, that goroutine notices the
	// failure and sees to it that the writer exits.
	wake := first && !c.writing
	c.writing = true
	c.mu.Unlock()

	if first {
		// Closing can block, and the caller may hold peer.mu.
		c.p.wg.Go(func() { closeConn(c.conn, c.session.Socket) })
	}
	if wake {
		c.wake <- struct{}{}
	}
	return first
}

// fail shuts the connection down and detaches it from the peer.
func (c *sendConn) fail(why error) {
	if c.shutdown(why) {
		c.q.detachSend(c)
	}
}

// closeConn closes the underlying socket before conn, because closing a TLS connection can block
// while it writes the close_notify alert.
func closeConn(conn, socket net.Conn) {
	if socket != nil && socket != conn {
		_ = socket.Close()
	}
	_ = conn.Close()
}

// tearDown runs when the writer goroutine exits. It frees the queues, resolves all unacknowledged
// frames as lost, and reports the closure.
func (c *sendConn) tearDown() {
	c.mu.Lock()
	why := c.failed
	if c.rest != nil {
		c.rest.free()
		c.rest = nil
	}
	for i := range c.lanes {
		c.lanes[i].freeChunks()
	}
	c.mu.Unlock()

	c.loseAll(fabric.Lost(why))

	// The ack reader may still be reporting its last frames.
	<-c.ackDone
	if d := c.p.cfg.Detached; d != nil {
		d(c.q.id, Sending, why)
	}
	close(c.done)
}

// loseAll reports all unacknowledged frames to the handler as lost.
func (c *sendConn) loseAll(why error) {
	var lost []fabric.Resolution
	for i := range c.lanes {
		lane := fabric.Lane(i)
		for more := true; more; {
			lost = lost[:0]
			c.mu.Lock()
			l := &c.lanes[i]
			l.release(l.next, resolveBatch, func(e *entry) {
				lost = append(lost, fabric.Resolution{To: c.q.id, Ticket: e.ticket, Lane: lane, Err: why})
			})
			more = l.acked < l.next
			c.mu.Unlock()
			c.resolveLost(lane, lost)
		}
	}
}

func (c *sendConn) resolveLost(lane fabric.Lane, lost []fabric.Resolution) {
	if len(lost) > 0 {
		c.q.stats.Lane[lane].Lost.Add(uint64(len(lost)))
		c.p.h.Resolve(lost)
	}
}
