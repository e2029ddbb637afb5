package stream

import (
	"encoding/binary"
	"fmt"
	"math"
	"net"
	"sync/atomic"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/port"
)

// A recvConn is a connection that carries frames from a peer.
type recvConn struct {
	p       *Port
	q       *peer
	conn    net.Conn
	session Session
	stop    chan struct{} // closed by shutdown
	done    chan struct{}
	ackDone chan struct{}

	lossRate lossMeter // guarded by q.mu

	failed    atomic.Pointer[ConnError]
	lastRead  atomic.Int64 // start of the idle timeout
	inHandler atomic.Bool  // the reader is processing frames or waiting for the handler

	// The following fields belong to the reader goroutine.
	buf      []byte
	r        int // buf[r:w] is not parsed yet
	w        int
	frames   []fabric.Frame // deliverBatch elements
	n        int            // number of frames that wait for delivery
	opened   bool
	row      fabric.Row // newest undelivered row; Owner is 0 if there is none
	echo     uint64     // number of the keep-alive to echo, or 0
	partial  [fabric.Lanes]port.Reassembler
	received ack // everything received so far, including data that may not be acknowledged yet

	acks acker
}

func newRecvConn(q *peer, s Session, conn net.Conn, buffered []byte) *recvConn {
	c := &recvConn{
		p:       q.p,
		q:       q,
		conn:    conn,
		session: s.withSocket(conn),
		stop:    make(chan struct{}),
		done:    make(chan struct{}),
		ackDone: make(chan struct{}),
		buf:     make([]byte, max(readLen, len(buffered))),
		frames:  make([]fabric.Frame, deliverBatch),
	}
	c.w = copy(c.buf, buffered)
	c.lastRead.Store(c.p.now())
	c.acks.init(c)
	return c
}

// shutdown closes the connection and reports whether this was the first call. Only the first reason
// is recorded.
func (c *recvConn) shutdown(why error) bool {
	if !c.failed.CompareAndSwap(nil, &ConnError{Peer: c.q.id, Direction: Receiving, Err: why}) {
		return false
	}
	close(c.stop)
	c.p.wg.Go(func() { closeConn(c.conn, c.session.Socket) })
	return true
}

// fail shuts the connection down and detaches it from the peer.
func (c *recvConn) fail(why error) {
	if c.shutdown(why) {
		c.q.detachReceive(c)
	}
}

// readLoop is the reader goroutine. It runs until the connection fails or is shut down.
func (c *recvConn) readLoop() {
	// The caller's handshake may already have read the first frames.
	err := c.process(c.w > 0)
	for err == nil {
		var n int
		n, err = c.conn.Read(c.buf[c.w:])
		if n > 0 {
			c.w += n
			c.q.stats.BytesReceived.Add(uint64(n))
			if e := c.process(true); e != nil {
				err = e
			}
		}
		if err != nil {
			err = readError(err)
		}
	}

	c.fail(err)
	<-c.ackDone
	c.partial = [fabric.Lanes]port.Reassembler{}
	if d := c.p.cfg.Detached; d != nil {
		d(c.q.id, Receiving, c.failed.Load())
	}
	close(c.done)
}

// process parses the buffered frames and passes them to the handler. It first waits for callLock,
// which a replaced connection may still hold in a blocked handler call.
func (c *recvConn) process(hasData bool) error {
	if !hasData {
		return nil
	}

	now := c.p.now()
	c.lastRead.Store(now)
	c.q.lastRead.Store(now)
	c.inHandler.Store(true)
	defer func() {
		c.lastRead.Store(c.p.now()) // Time spent in the handler does not count towards the idle timeout.
		c.inHandler.Store(false)
	}()

	select {
	case c.q.callLock <- struct{}{}:
	case <-c.stop:
		return c.failed.Load()
	}
	defer func() { <-c.q.callLock }()
	if why := c.failed.Load(); why != nil {
		return why // A newer connection may already have advanced the receive state.
	}

	err := c.parse()
	if err != nil {
		c.q.stats.Refused.Add(1)
	}

	// Echo before the handler calls below, so that they do not add to the sender's RTT.
	if c.echo != 0 {
		c.acks.echo(c.echo)
		c.echo = 0
	}
	if c.row.Owner != 0 {
		c.q.rx.row = fabric.Row{Owner: c.row.Owner, Incarnation: c.row.Incarnation, Version: c.row.Version}
		c.p.h.Row(c.q.id, c.row)
	}
	c.row = fabric.Row{}
	c.deliver() // Frames that preceded a protocol error are still valid.

	// The handler is done with the buffer, so a partial frame can move to the front.
	c.w = copy(c.buf, c.buf[c.r:c.w])
	c.r = 0
	return err
}

// parse processes all complete frames in the buffer. The caller must call deliver for the frames
// that remain in c.frames.
func (c *recvConn) parse() error {
	for c.r < c.w {
		f := &c.frames[c.n]
		rest, err := c.session.parse(c.buf[c.r:c.w], maxFragmentLen, f)
		if err == fabric.ErrShort { //nolint:errorlint // parse says so
			return nil
		}
		if err != nil {
			return err
		}

		size := c.w - c.r - len(rest)
		c.r = c.w - len(rest)
		if err := c.accept(f, size); err != nil {
			return err
		}
		if c.n == len(c.frames) {
			c.deliver()
		}
	}
	return nil
}

// accept processes one wire frame of the given encoded size. It increments c.n if the frame is to
// be delivered.
func (c *recvConn) accept(f *fabric.Frame, size int) error {
	isPreface := f.Kind == fabric.KindCredit
	if c.opened == isPreface {
		return fmt.Errorf("%w: the preface must be the first frame and appear only once "+
			"(got frame kind %d, preface already received: %v)", errBadPreface, f.Kind, c.opened)
	}

	switch f.Kind {
	case fabric.KindCredit:
		return c.open(f.Body)
	case fabric.KindKeepalive:
		if len(f.Body) != 8 {
			return fmt.Errorf("%w: keep-alive body has %d bytes, want 8", errUnexpectedFrame, len(f.Body))
		}
		c.echo = binary.LittleEndian.Uint64(f.Body)
		return nil
	case fabric.KindRow:
		return c.onRow(f.Body)
	case fabric.KindAck:
		return fmt.Errorf("%w: got an ack on a connection on which the peer may send only data", errUnexpectedFrame)
	}

	// All other frames belong to a lane, and count against its window.
	c.received.lane[f.Lane].bytes += uint64(size)
	switch {
	case f.Kind == fabric.KindVoid:
		return c.onVoid(f)
	case f.Has&fabric.HasFragment != 0:
		return c.onFragment(f)
	case len(f.Prefix)+len(f.Body) > c.p.cfg.MaxFrame:
		return tooLarge(len(f.Prefix) + len(f.Body))
	}

	if err := c.advance(f.Lane, f.Link); err != nil {
		return err
	}
	c.n++
	return nil
}

// advance checks the sequence number of an unfragmented frame, reports any skipped numbers as a
// gap, and advances the expected number.
func (c *recvConn) advance(lane fabric.Lane, link uint64) error {
	if c.partial[lane].Active() {
		return fmt.Errorf("%w: frame %d in the %v lane arrived before the previous fragmented frame was complete",
			errBadFragment, link, lane)
	}
	if link == math.MaxUint64 {
		return fmt.Errorf("%w: %d", errSequence, link)
	}

	if err := c.skipTo(lane, link); err != nil {
		return err
	}
	c.q.rx.expected[lane] = link + 1
	return nil
}

// skipTo reports the frames from the expected sequence number up to link, exclusive, as a gap. It
// first delivers the frames that precede the gap. The frame being parsed remains at c.frames[c.n].
func (c *recvConn) skipTo(lane fabric.Lane, link uint64) error {
	expected := &c.q.rx.expected[lane]
	if link == *expected {
		return nil
	}
	if link < *expected {
		return fmt.Errorf("%w: got %d in the %v lane, want at least %d", errSequence, link, lane, *expected)
	}

	// deliver resets c.n, so the frame being parsed must move to the front.
	at := c.n
	c.deliver()
	c.frames[0], c.frames[at] = c.frames[at], c.frames[0]

	g := fabric.Gap{Lane: lane, First: *expected, Count: link - *expected}
	*expected = link
	c.updateAcks()
	c.q.stats.Lane[lane].Gaps.Add(g.Count)
	c.p.h.Gap(c.q.id, g)
	return nil
}

// onVoid processes a KindVoid frame, which replaces frames that the sender dropped.
func (c *recvConn) onVoid(f *fabric.Frame) error {
	if len(f.Body) != 8 {
		return fmt.Errorf("%w: notice of dropped frames has a body of %d bytes, want 8",
			errUnexpectedFrame, len(f.Body))
	}
	if c.partial[f.Lane].Active() {
		return fmt.Errorf(
			"%w: notice of dropped frames in the %v lane arrived in the middle of a fragmented frame",
			errBadFragment, f.Lane)
	}

	count := binary.LittleEndian.Uint64(f.Body)
	if count == 0 || count >= math.MaxUint64-f.Link || f.Link < c.q.rx.expected[f.Lane] {
		return fmt.Errorf(
			"%w: the peer reports %d dropped frames starting at %d in the %v lane, but the next expected frame is %d",
			errSequence, count, f.Link, f.Lane, c.q.rx.expected[f.Lane])
	}
	return c.skipTo(f.Lane, f.Link+count)
}

// open processes the connection preface, the first frame on a connection. If the preface shows that
// the peer has restarted or has begun a new epoch, the expected sequence numbers restart at 1.
func (c *recvConn) open(body []byte) error {
	o, ok := parsePreface(body)
	rx := &c.q.rx
	restarted := c.session.PeerIncarnation > rx.incarnation
	switch {
	case !ok:
		return fmt.Errorf("%w: %x", errBadPreface, body)
	case c.session.PeerIncarnation < rx.incarnation:
		return ErrStaleIncarnation
	case !restarted && o.epoch < rx.epoch:
		return fmt.Errorf("%w: epoch %d is older than %d", errBadPreface, o.epoch, rx.epoch)
	}

	if restarted || o.epoch > rx.epoch {
		rx.incarnation = c.session.PeerIncarnation
		rx.epoch = o.epoch
		for l := range rx.expected {
			rx.expected[l] = 1
		}
	}
	c.opened = true
	c.acks.open(&o)

	// Frames that were lost with an earlier connection become a gap here.
	for l := range o.lane {
		if err := c.skipTo(fabric.Lane(l), o.lane[l].next); err != nil {
			return err
		}
	}
	return nil
}

// onRow validates a row and keeps it if it is the newest. process passes it to the handler after
// parsing the whole buffer.
func (c *recvConn) onRow(body []byte) error {
	row, err := fabric.ParseRow(body)
	switch {
	case err != nil:
		return malformed(err)
	case row.Owner != c.q.id || row.Incarnation != c.session.PeerIncarnation:
		return fmt.Errorf("%w: got a row of member %s, incarnation %d", errForeignRow, row.Owner, row.Incarnation)
	}

	c.received.rows++
	c.q.stats.RowsReceived.Add(1)

	// A new connection repeats the current row, which the handler may have seen already.
	newest := &c.q.rx.row
	if c.row.Owner != 0 {
		newest = &c.row
	}
	if newest.Owner == 0 || row.Newer(newest) {
		c.row = row
	}
	return nil
}

// deliver acknowledges the parsed frames and passes them to the handler. It must do so even if the
// connection has closed, because the expected sequence numbers have already advanced past those
// frames, so they would never be reported as a gap.
func (c *recvConn) deliver() {
	n := c.n
	c.n = 0
	c.updateAcks()
	if n == 0 {
		return
	}

	var count [fabric.Lanes]uint64
	for i := range c.frames[:n] {
		count[c.frames[i].Lane]++
	}
	for l, n := range count {
		if n > 0 {
			c.q.stats.Lane[l].Delivered.Add(n)
		}
	}
	c.p.h.Deliver(c.q.id, c.frames[:n])
}

// updateAcks marks everything received so far as ready to be acknowledged.
func (c *recvConn) updateAcks() {
	for l := range c.received.lane {
		c.received.lane[l].next = c.q.rx.expected[l]
	}
	c.acks.update(&c.received)
}

// tick closes the connection if it has been idle or an ack write has blocked for too long. The
// argument since is when the local process last resumed after a stall. Earlier time does not count
// towards the timeouts.
func (c *recvConn) tick(now, since int64) {
	c.acks.tick(now)

	// Load inHandler first, because process updates lastRead before it clears inHandler.
	if !c.inHandler.Load() && now-max(since, c.lastRead.Load()) > int64(c.p.cfg.IdleTimeout) {
		c.fail(ErrIdleTimeout)
	}

	// The short timeout of Config.Bulk is for the path, and a write can take longer for lack of CPU.
	timeout := c.p.cfg.TicketTimeout
	if c.p.cfg.Bulk {
		timeout = c.p.cfg.IdleTimeout
	}
	if began := c.acks.writeStart.Load(); began != 0 && now-max(since, began) > int64(timeout) {
		c.fail(fmt.Errorf("%w: writing an ack is blocked", fabric.ErrTimeout))
	}
}
