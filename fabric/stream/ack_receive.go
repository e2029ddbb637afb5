package stream

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/raftdv/dv/fabric"
)

// readAcks is the ack reader goroutine. It runs until the connection fails or is shut down.
func (c *sendConn) readAcks(buffered []byte) {
	defer close(c.ackDone)

	buf := append(make([]byte, 0, ackBufferLen+len(buffered)), buffered...)
	for {
		rest, err := c.processAcks(buf)
		if err != nil {
			c.fail(err)
			return
		}

		// Move a partial frame to the front, and read behind it.
		buf = buf[:copy(buf[:cap(buf)], rest)]
		n, err := c.conn.Read(buf[len(buf):cap(buf)])
		c.lastRead.Store(c.p.now())
		c.q.stats.BytesReceived.Add(uint64(n))
		buf = buf[:len(buf)+n]
		if n == 0 && err != nil {
			c.fail(readError(err))
			return
		}
	}
}

func readError(err error) error {
	// ErrUnexpectedEOF means that the peer closed the connection in the middle of a TLS record.
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return ErrPeerClosed
	}
	return err
}

// processAcks processes the complete frames in b and returns the remaining bytes.
func (c *sendConn) processAcks(b []byte) (rest []byte, err error) {
	// Acks are cumulative, so only the last one in b needs to be applied.
	var f fabric.Frame
	var last ack
	acked := false
	for {
		b, err = c.session.parse(b, maxAckBody, &f)
		if err != nil {
			break
		}

		switch f.Kind {
		case fabric.KindAck:
			a, ok := parseAck(f.Body)
			if !ok || !a.follows(&last) {
				return b, errInvalidAck
			}
			last = a
			acked = true
		case fabric.KindKeepalive:
			err = c.onEcho(f.Body)
			if err == nil && c.onTrial.Load() {
				c.q.endTrial(c)
			}
		default:
			err = fmt.Errorf("%w: the receiver sent a frame of kind %d, but may send only acks and keep-alive echoes",
				errUnexpectedFrame, f.Kind)
		}
		if err != nil {
			return b, err
		}
	}

	if err != fabric.ErrShort { //nolint:errorlint // parse says so
		return b, err
	}
	if acked {
		return b, c.onAck(&last)
	}
	return b, nil
}

// follows reports whether a is a valid successor of b, which requires that no counter decreases.
func (a *ack) follows(b *ack) bool {
	for i := range a.lane {
		if a.lane[i].next < b.lane[i].next || a.lane[i].bytes < b.lane[i].bytes {
			return false
		}
	}
	return a.rows >= b.rows
}

// onEcho processes the echo of a keep-alive. It takes an RTT sample and compares the wall clocks.
func (c *sendConn) onEcho(body []byte) error {
	if len(body) != 16 {
		return fmt.Errorf("%w: keep-alive echo has %d bytes, want 16", errInvalidAck, len(body))
	}

	sent := int64(binary.LittleEndian.Uint64(body))
	c.mu.Lock()
	defer c.mu.Unlock()
	if sent <= c.lastEcho || sent > c.lastProbe {
		return fmt.Errorf("%w: the peer echoed a keep-alive that was never sent or was already echoed", errInvalidAck)
	}

	c.lastEcho = sent
	wall := time.Now()
	rtt := time.Duration(max(c.p.now()-sent, 0))
	c.q.stats.RTT.Add(max(rtt, 1)) // A coarse or virtual clock can measure 0, which would mean no sample.
	c.onProbeEchoed(rtt)

	// The peer read its clock after the keep-alive was sent, so a delay can only reduce the lead.
	echoed := time.UnixMicro(int64(binary.LittleEndian.Uint64(body[8:])))
	c.clockLead.Store(int64(wall.Add(-rtt).Sub(echoed)))
	return nil
}

// onAck processes an ack. It frees queue and window space and reports the acknowledged frames to
// the handler.
func (c *sendConn) onAck(a *ack) error {
	// The handler is called without the lock, for one batch of frames at a time.
	for more := true; more; {
		c.mu.Lock()
		if c.failed != nil {
			c.mu.Unlock()
			return nil // The connection has failed, and tearDown reports its frames as lost.
		}
		if err := c.checkAck(a); err != nil {
			c.mu.Unlock()
			return err
		}
		more = c.release(a)

		// The ack may have opened a window. If nobody is writing, claim the right to write on
		// behalf of the writer goroutine.
		wake := !more && !c.writing && c.pending()
		if wake {
			c.writing = true
		}
		c.mu.Unlock()

		if wake {
			c.wake <- struct{}{}
		}
		c.resolve()
	}
	return nil
}

// checkAck returns an error if an ack covers unsent data or retracts an earlier ack.
func (c *sendConn) checkAck(a *ack) error {
	for i := range c.lanes {
		l := &c.lanes[i]
		got := &a.lane[i]
		retracted := got.next < l.ackSeen || got.bytes < l.wireAcked
		unsent := got.next > l.taken || got.bytes > l.wire
		if retracted || unsent {
			return fmt.Errorf("%w: in the %v lane, the peer acknowledged up to frame %d (%d bytes), "+
				"but this member sent up to %d (%d bytes) and the previous ack was for %d (%d bytes)",
				errInvalidAck, fabric.Lane(i), got.next, got.bytes, l.taken, l.wire, l.ackSeen, l.wireAcked)
		}
	}

	if a.rows > c.rowsSent || a.rows < c.rowsAcked {
		return fmt.Errorf(
			"%w: the peer acknowledged %d rows, but %d were sent and %d were already acknowledged",
			errInvalidAck, a.rows, c.rowsSent, c.rowsAcked)
	}
	return nil
}

// release removes the acknowledged frames from the queues, at most resolveBatch per lane, and
// appends their outcomes to c.settled for the handler. It reports whether more acknowledged frames
// remain.
func (c *sendConn) release(a *ack) (more bool) {
	c.rowsAcked = a.rows
	now := c.p.now()

	for i := range c.lanes {
		l := &c.lanes[i]
		upTo := a.lane[i].next
		// Progress is counted in bytes, so that a large frame on a slow link does not time out.
		if a.lane[i].bytes > l.wireAcked {
			c.progressAt = now
		}
		l.ackSeen = upTo
		l.wireAcked = a.lane[i].bytes

		before := l.acked
		at := int64(0)
		acks := uint64(0)
		l.release(upTo, resolveBatch, func(e *entry) {
			at = e.at
			acks++
			if e.ticket != 0 {
				c.settled = append(c.settled, fabric.Resolution{To: c.q.id, Ticket: e.ticket, Lane: fabric.Lane(i)})
			}
		})
		if l.acked == before {
			continue
		}

		s := &c.q.stats.Lane[i]
		s.Acked.Add(acks)
		s.RTT.Add(time.Duration(now - at))
		more = more || l.acked < upTo
	}
	return more
}

func (c *sendConn) resolve() {
	if len(c.settled) > 0 {
		c.inResolve.Store(true)
		c.p.h.Resolve(c.settled)
		c.lastRead.Store(c.p.now()) // Time spent in the handler does not count towards the idle timeout.
		c.inResolve.Store(false)
		c.settled = c.settled[:0]
	}
}

// tick sends keep-alives and checks the connection for timeouts. The argument since is when the
// local process last resumed after a stall. Earlier time does not count towards the timeouts.
func (c *sendConn) tick(now, since int64) {
	// A keep-alive that is nearly due goes now, because the next tick may be a whole interval away.
	c.mu.Lock()
	if now-c.lastProbe >= int64(c.p.cfg.KeepAlive)*2/3 {
		c.probe = true
	}
	c.mu.Unlock()
	c.flush(now)

	if now-since > int64(c.p.cfg.TicketTimeout) {
		// A frame that has been written cannot be taken back, so its timeout costs the connection.
		// Frames that are still queued can expire one by one, but with Config.Bulk they share its fate.
		if err := c.overdue(now); err != nil {
			c.fail(err)
			return
		}
		if !c.p.cfg.Bulk {
			c.expire(now)
		}
	}

	// Load inResolve first, because resolve updates lastRead before it clears inResolve.
	if !c.inResolve.Load() && now-max(since, c.lastRead.Load()) > int64(c.p.cfg.IdleTimeout) {
		c.fail(ErrIdleTimeout)
	}
}

// ticketTimeout returns how long the connection may make no progress. c.mu must be held.
func (c *sendConn) ticketTimeout() time.Duration {
	if c.p.cfg.Bulk {
		return c.p.cfg.TicketTimeout + bulkRTTs*c.windows.base
	}
	return c.p.cfg.TicketTimeout
}

// overdue returns an error if written frames have timed out or a write is blocked, in which case
// the connection must be closed. The timeouts are measured from the last progress, because a single
// write or frame can take long on a slow link.
func (c *sendConn) overdue(now int64) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	err := c.overdueAfter(now, c.ticketTimeout())
	if err != nil && c.p.cfg.Bulk && c.pathWorks(now) {
		return c.overdueAfter(now, c.p.cfg.IdleTimeout)
	}
	return err
}

// overdueAfter is overdue for the given timeout. c.mu must be held.
func (c *sendConn) overdueAfter(now int64, timeout time.Duration) error {
	busy := c.writeStart.Load()
	before := fabric.ExpiryCutoff(now, c.progressAt, timeout)
	for i := range c.lanes {
		if c.lanes[i].overdue(before) {
			return fmt.Errorf("%w (%v lane)", fabric.ErrTimeout, fabric.Lane(i))
		}
	}

	if busy != 0 && now-max(busy, c.progressAt) > int64(timeout) {
		return fmt.Errorf("%w: a write to the connection is blocked", fabric.ErrTimeout)
	}
	return nil
}

var errExpired = fabric.Lost(fmt.Errorf("%w: the frame expired in the queue behind earlier frames", fabric.ErrTimeout))

// expire reports the frames that could not be written in time as lost. The connection stays open
// for later frames.
func (c *sendConn) expire(now int64) {
	for i := range c.lanes {
		lane := fabric.Lane(i)
		for {
			lost := c.expireSome(lane, now)
			c.resolveLost(lane, lost)
			if len(lost) < resolveBatch {
				break
			}
		}
	}
}

func (c *sendConn) expireSome(lane fabric.Lane, now int64) (lost []fabric.Resolution) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.failed != nil {
		return nil
	}

	timeout := c.ticketTimeout()
	before := fabric.ExpiryCutoff(now, c.progressAt, timeout-timeout/expiryMarginDivisor)
	for len(lost) < resolveBatch {
		e, ok := c.lanes[lane].expire(before)
		if !ok {
			break
		}
		lost = append(lost, fabric.Resolution{To: c.q.id, Ticket: e.ticket, Lane: lane, Err: errExpired})
	}
	return lost
}
