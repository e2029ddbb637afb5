package stream

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/raftdv/dv/fabric"
)

// readAcks is the ack reader goroutine.
func (c *sendConn) readAcks(buffered []byte) {
	defer close(c.ackDone)
	buf := append(make([]byte, 0, ackBufferLen+len(buffered)), buffered...)
	for {
		rest, err := c.processAcks(buf)
		if err != nil {
			c.fail(err)
			return
		}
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
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) { // the latter: within a record of TLS
		return ErrPeerClosed
	}
	return err
}

// processAcks handles the frames in b and returns what is left.
func (c *sendConn) processAcks(b []byte) (rest []byte, err error) {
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
			last, acked = a, true
		case fabric.KindKeepalive:
			err = c.onEcho(f.Body)
		default:
			err = fmt.Errorf("%w %d among acks", errUnexpectedFrame, f.Kind)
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

// follows reports whether a may come after b.
func (a *ack) follows(b *ack) bool {
	for i := range a.lane {
		if a.lane[i].next < b.lane[i].next || a.lane[i].bytes < b.lane[i].bytes {
			return false
		}
	}
	return a.rows >= b.rows
}

// onEcho takes back a keep-alive.
func (c *sendConn) onEcho(body []byte) error {
	if len(body) != 8 {
		return fmt.Errorf("%w: keep-alive of %d bytes", errInvalidAck, len(body))
	}
	sent := int64(binary.LittleEndian.Uint64(body))
	c.mu.Lock()
	defer c.mu.Unlock()
	if sent <= c.lastEcho || sent > c.lastProbe {
		return fmt.Errorf("%w: keep-alive that was not sent, or that came back before", errInvalidAck)
	}
	c.lastEcho = sent
	rtt := time.Duration(max(c.p.now()-sent, 0))
	c.q.stats.RTT.Add(rtt)
	c.onProbeEchoed(rtt)
	return nil
}

// onAck takes an ack: it frees credit and window and resolves tickets.
func (c *sendConn) onAck(a *ack) error {
	for more := true; more; {
		c.mu.Lock()
		if c.failed != nil {
			c.mu.Unlock()
			return nil // the tickets are lost already
		}
		if err := c.checkAck(a); err != nil {
			c.mu.Unlock()
			return err
		}
		more = c.release(a)
		wake := !more && !c.writing && c.pending()
		c.writing = c.writing || wake
		c.mu.Unlock()
		if wake {
			c.wake <- struct{}{}
		}
		c.resolve()
	}
	return nil
}

// checkAck refuses what cannot have been received (F2).
func (c *sendConn) checkAck(a *ack) error {
	for i := range c.lanes {
		l, got := &c.lanes[i], &a.lane[i]
		if got.next < l.ackSeen || got.next > l.taken || got.bytes < l.wireAcked || got.bytes > l.wire {
			return fmt.Errorf("%w: %v lane up to %d (%d bytes), sent up to %d (%d bytes), acked before up to %d (%d bytes)",
				errInvalidAck, fabric.Lane(i), got.next, got.bytes, l.taken, l.wire, l.ackSeen, l.wireAcked)
		}
	}
	if a.rows > c.rowsSent || a.rows < c.rowsAcked {
		return fmt.Errorf("%w: %d rows of %d, %d before", errInvalidAck, a.rows, c.rowsSent, c.rowsAcked)
	}
	return nil
}

// release moves what was acked to c.settled, and reports whether there is more
// than fits one call of Resolve.
func (c *sendConn) release(a *ack) (more bool) {
	c.rowsAcked = a.rows
	now := c.p.now()
	for i := range c.lanes {
		l, upTo := &c.lanes[i], a.lane[i].next
		if a.lane[i].bytes > l.wireAcked {
			c.progressAt = now
		}
		l.ackSeen, l.wireAcked = upTo, a.lane[i].bytes
		before, at := l.acked, int64(0)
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
		c.lastRead.Store(c.p.now()) // time in the handler is not the peer's silence
		c.inResolve.Store(false)
		c.settled = c.settled[:0]
	}
}

// tick looks for what is late. The time before since does not count: this
// process did not run.
func (c *sendConn) tick(now, since int64) {
	c.mu.Lock()
	if !c.probe && now-c.lastProbe >= int64(c.p.cfg.KeepAlive) {
		c.probe = true
	}
	c.mu.Unlock()
	c.flush(now)
	if now-since > int64(c.p.cfg.TicketTimeout) {
		if err := c.overdue(now); err != nil {
			c.fail(err)
			return
		}
		c.expire(now)
	}
	// In this order: heard is set before the handler is left.
	if !c.inResolve.Load() && now-max(since, c.lastRead.Load()) > int64(c.p.cfg.IdleTimeout) {
		c.fail(ErrIdleTimeout)
	}
}

// overdue says whether nothing moves any more: then nothing of the connection can be
// relied upon. A write may take long on a slow link, and so may a frame.
func (c *sendConn) overdue(now int64) error {
	timeout, busy := c.p.cfg.TicketTimeout, c.writeStart.Load()
	c.mu.Lock()
	defer c.mu.Unlock()
	before := fabric.ExpiryCutoff(now, c.progressAt, timeout)
	for i := range c.lanes {
		if c.lanes[i].overdue(before) {
			return fmt.Errorf("%w (%v lane)", fabric.ErrTimeout, fabric.Lane(i))
		}
	}
	if busy != 0 && now-max(busy, c.progressAt) > int64(timeout) {
		return fmt.Errorf("%w: a write is stuck", fabric.ErrTimeout)
	}
	return nil
}

var errExpired = fabric.Lost(fmt.Errorf("%w: it waited for earlier frames", fabric.ErrTimeout))

// expire gives up frames that did not leave in time (F2); the connection goes
// on with the later ones.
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
	timeout := c.p.cfg.TicketTimeout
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
