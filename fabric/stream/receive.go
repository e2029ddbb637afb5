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

// recvConn is a connection on which a peer's frames come in.
type recvConn struct {
	p       *Port
	q       *peer
	conn    net.Conn
	session Session
	stop    chan struct{} // closed when the connection has come to its end
	done    chan struct{}
	ackDone chan struct{}

	failed    atomic.Pointer[ConnError]
	lastRead  atomic.Int64 // when anything last came
	inHandler atomic.Bool  // the reader waits for the handler

	// The reader's.
	buf      []byte
	r, w     int
	frames   []fabric.Frame // deliverBatch
	n        int            // frames to be delivered
	opened   bool
	row      fabric.Row // newest, to be handed over; Owner 0: none
	echo     uint64     // number of a keep-alive to be sent back; 0: none
	partial  [fabric.Lanes]port.Reassembler
	received ack // taken in, not all of it in acks.ready yet

	acks acker
}

func newRecvConn(q *peer, s Session, conn net.Conn, buffered []byte) *recvConn {
	c := &recvConn{
		p: q.p, q: q, conn: conn, session: s.withSocket(conn),
		stop: make(chan struct{}), done: make(chan struct{}), ackDone: make(chan struct{}),
		buf: make([]byte, max(readLen, len(buffered))), frames: make([]fabric.Frame, deliverBatch),
	}
	c.w = copy(c.buf, buffered)
	c.lastRead.Store(c.p.now())
	c.acks.init(c)
	return c
}

// shutdown ends the connection, for the first reason given.
func (c *recvConn) shutdown(why error) bool {
	if !c.failed.CompareAndSwap(nil, &ConnError{c.q.id, Receiving, why}) {
		return false
	}
	close(c.stop)
	c.p.wg.Go(func() { closeConn(c.conn, c.session.Socket) })
	return true
}

// fail ends the connection for a reason that it found itself.
func (c *recvConn) fail(why error) {
	if c.shutdown(why) {
		c.q.detachReceive(c)
	}
}

// readLoop is the reader goroutine.
func (c *recvConn) readLoop() {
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

// process handles what is in the buffer, when it may call the handler about the
// peer. An older connection may hold callLock, stuck in a call.
func (c *recvConn) process(hasData bool) error {
	if !hasData {
		return nil
	}
	now := c.p.now()
	c.lastRead.Store(now)
	c.q.lastRead.Store(now)
	c.inHandler.Store(true)
	defer func() {
		c.lastRead.Store(c.p.now()) // time in the handler is not the peer's silence
		c.inHandler.Store(false)
	}()
	select {
	case c.q.callLock <- struct{}{}:
	case <-c.stop:
		return c.failed.Load()
	}
	defer func() { <-c.q.callLock }()
	if why := c.failed.Load(); why != nil {
		return why // the connection that replaced this one may have gone on
	}
	err := c.parse()
	if err != nil {
		c.q.stats.Refused.Add(1)
	}
	if c.echo != 0 {
		c.acks.echo(c.echo)
		c.echo = 0
	}
	if c.row.Owner != 0 {
		c.q.rx.row = fabric.Row{Owner: c.row.Owner, Incarnation: c.row.Incarnation, Version: c.row.Version}
		c.p.h.Row(c.q.id, c.row)
	}
	c.row = fabric.Row{}
	c.deliver() // what came before a fault was sent all the same
	c.w, c.r = copy(c.buf, c.buf[c.r:c.w]), 0
	return err
}

// parse takes in all whole frames of the buffer. It leaves the last ones for
// deliver.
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

// accept takes one frame. If it is to be delivered, c.n rises.
func (c *recvConn) accept(f *fabric.Frame, size int) error {
	if c.opened == (f.Kind == fabric.KindCredit) {
		return fmt.Errorf("%w: kind %d, opened %v", errBadPreface, f.Kind, c.opened)
	}
	switch f.Kind {
	case fabric.KindCredit:
		return c.open(f.Body)
	case fabric.KindKeepalive:
		if len(f.Body) != 8 {
			return fmt.Errorf("%w: keep-alive of %d bytes", errUnexpectedFrame, len(f.Body))
		}
		c.echo = binary.LittleEndian.Uint64(f.Body)
		return nil
	case fabric.KindRow:
		return c.onRow(f.Body)
	case fabric.KindAck:
		return fmt.Errorf("%w: ack among frames", errUnexpectedFrame)
	}
	c.received.lane[f.Lane].bytes += uint64(size)
	switch {
	case f.Kind == fabric.KindVoid:
		return c.onVoid(f)
	case f.Has&fabric.HasFragment != 0:
		return c.onFragment(f)
	case len(f.Patch)+len(f.Body) > c.p.cfg.MaxFrame:
		return tooLarge(len(f.Patch) + len(f.Body))
	}
	if err := c.advance(f.Lane, f.Link); err != nil {
		return err
	}
	c.n++
	return nil
}

// advance takes a frame's sequence; what it skips is a gap.
func (c *recvConn) advance(lane fabric.Lane, link uint64) error {
	if c.partial[lane].Active() {
		return fmt.Errorf("%w: frame %d in %v between the pieces of another", errBadFragment, link, lane)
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

// skipTo reports the frames before link as missing. What is in front of the gap
// is delivered first; the frame that the caller works on stays where it is.
func (c *recvConn) skipTo(lane fabric.Lane, link uint64) error {
	expected := &c.q.rx.expected[lane]
	if link == *expected {
		return nil
	}
	if link < *expected {
		return fmt.Errorf("%w: %d in %v, expected %d", errSequence, link, lane, *expected)
	}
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

// onVoid takes a frame that stands for lost ones.
func (c *recvConn) onVoid(f *fabric.Frame) error {
	if len(f.Body) != 8 {
		return fmt.Errorf("%w: void with %d bytes", errUnexpectedFrame, len(f.Body))
	}
	if c.partial[f.Lane].Active() {
		return fmt.Errorf("%w: void in %v between them", errBadFragment, f.Lane)
	}
	count := binary.LittleEndian.Uint64(f.Body)
	if count == 0 || count >= math.MaxUint64-f.Link || f.Link < c.q.rx.expected[f.Lane] {
		return fmt.Errorf("%w: void of %d frames at %d in %v, expected %d", errSequence, count, f.Link, f.Lane, c.q.rx.expected[f.Lane])
	}
	return c.skipTo(f.Lane, f.Link+count)
}

// open takes the first frame of a connection. Links of an older incarnation or
// epoch are over: the sender numbers from 1 again.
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
		return fmt.Errorf("%w: epoch %d after %d", errBadPreface, o.epoch, rx.epoch)
	}
	if restarted || o.epoch > rx.epoch {
		rx.incarnation, rx.epoch = c.session.PeerIncarnation, o.epoch
		for l := range rx.expected {
			rx.expected[l] = 1
		}
	}
	c.opened = true
	c.acks.open(&o)
	for l := range o.lane {
		if err := c.skipTo(fabric.Lane(l), o.lane[l].next); err != nil {
			return err
		}
	}
	return nil
}

// onRow keeps a row if it is the newest; the handler gets it when the buffer
// was gone through.
func (c *recvConn) onRow(body []byte) error {
	row, err := fabric.ParseRow(body)
	switch {
	case err != nil:
		return malformed(err)
	case row.Owner != c.q.id || row.Incarnation != c.session.PeerIncarnation:
		return fmt.Errorf("%w: row of %s, incarnation %d", errForeignRow, row.Owner, row.Incarnation)
	}
	c.received.rows++
	c.q.stats.RowsReceived.Add(1)
	newest := &c.q.rx.row
	if c.row.Owner != 0 {
		newest = &c.row
	}
	if newest.Owner == 0 || row.Newer(newest) {
		c.row = row
	}
	return nil
}

// deliver hands over the frames that were taken in, also when the connection
// has come to its end: rx.expected has them.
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

// updateAcks lets the acks say that all that was taken in is in memory (F2).
func (c *recvConn) updateAcks() {
	for l := range c.received.lane {
		c.received.lane[l].next = c.q.rx.expected[l]
	}
	c.acks.update(&c.received)
}

// tick looks for what is late.
func (c *recvConn) tick(now, since int64) {
	c.acks.tick(now)
	// In this order: heard is set before the handler is left.
	if !c.inHandler.Load() && now-max(since, c.lastRead.Load()) > int64(c.p.cfg.IdleTimeout) {
		c.fail(ErrIdleTimeout)
	}
	if began := c.acks.writeStart.Load(); began != 0 && now-max(since, began) > int64(c.p.cfg.TicketTimeout) {
		c.fail(fmt.Errorf("%w: an ack cannot be written", fabric.ErrTimeout))
	}
}
