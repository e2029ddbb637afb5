package stream

import (
	"errors"

	"github.com/raftdv/dv/fabric"
)

// This file holds the rules by which a port with Config.Bulk gives up a stalled connection, and accepts the next one.
//
// Acks are also late while either process waits for a CPU, and another connection or fabric would only add to its
// work. The short TicketTimeout therefore applies only while the kernels do not get through to each other either.
//
// A connection that follows a stalled one is on trial. Its handshake has only shown that the path carries small
// packets, so the first keep-alive follows trialLen bytes of padding, and the link stays down until a keep-alive is
// echoed. If the path drops large packets, TCP keeps retransmitting them, and IdleTimeout ends the trial.

// trialLen exceeds the largest packet of a network with jumbo frames.
const trialLen = 16 << 10

// pathWorks reports whether data gets through to the peer or its kernel, however late the acks of some frames are. If
// the kernel cannot be asked, only recent acks count. c.mu must be held.
func (c *sendConn) pathWorks(now int64) bool {
	if now-c.progressAt < int64(c.ticketTimeout()) {
		return true
	}
	tcp, ok := c.lossRate.counters()
	return ok && !tcp.unanswered
}

// noteFailure records why the sending connection has failed. q.mu must be held.
func (q *peer) noteFailure(why error) {
	if q.p.cfg.Bulk && errors.Is(why, fabric.ErrTimeout) {
		q.stalled = true
	}
}

// appendPadding fills k up to trialLen with keep-alives of the number 0, which the receiver does not echo.
func (c *sendConn) appendPadding(k *chunk) {
	var zero [8]byte
	for k.len() < trialLen {
		c.appendProtocolFrame(k, fabric.KindKeepalive, zero[:])
	}
}

// endTrial reports the link as up, unless c has failed or been replaced.
func (q *peer) endTrial(c *sendConn) {
	q.mu.Lock()
	defer q.mu.Unlock()

	if q.send.Load() == c {
		c.onTrial.Store(false)
		q.stalled = false
		q.notify(fabric.LinkState{Up: true, Incarnation: q.incarnation})
	}
}
