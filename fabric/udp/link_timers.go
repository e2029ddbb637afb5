package udp

import (
	"fmt"
	"time"

	"github.com/raftdv/dv/fabric"
)

// deadline returns the time by which the caller must next call tick and build.
func (l *link) deadline() int64 {
	d := int64(farFuture)
	if l.shut() {
		return d
	}
	if l.mtuFailedAt != 0 {
		return l.mtuFailedAt
	}

	if l.rcvd.pending > 0 && !l.sent.exhausted() {
		d = min(d, l.rcvd.ackAt)
	}
	if l.phase == phaseProbing {
		return min(d, l.probe.dueAt)
	}

	for i := range l.out {
		d = min(d, l.out[i].expiry(time.Duration(l.cfg.ticketTimeout)))
	}

	// A deadline for sending counts only if the link could then send. Otherwise it would stay in
	// the past, and the timer would fire continuously.
	if l.rowPending() && !l.blocked {
		d = min(d, l.row.dueAt)
	}
	d = min(d, l.rowAcks.deadline, l.roomDeadline())
	if l.paceAt != 0 {
		d = min(d, l.paceAt)
	}
	if l.cork.number != 0 && l.queuedBytes() > 0 {
		d = min(d, l.cork.until)
	}
	if !l.sent.exhausted() && !l.credit.withheld {
		d = min(d, l.credit.dueAt)
	}

	// Retransmission, the idle timeouts of both directions, and the keep-alive.
	d = min(d, l.recoveryDeadline(), l.idleSince+l.cfg.idleTimeout, l.lastElicitingAt+l.cfg.keepAlive)
	if l.unackedSince != 0 {
		d = min(d, l.unackedSince+l.cfg.idleTimeout)
	}

	if l.mtu.size < l.mtu.ceiling && l.mtu.probing == 0 {
		d = min(d, l.mtu.raiseAt)
	}
	return d
}

// tick runs the timers that have expired.
func (l *link) tick(now int64, ev *events) {
	l.compensateStall(now)
	if l.phase == phaseUp {
		l.tickUp(now, ev)
	}
	if l.mtuFailedAt != 0 {
		l.failOnMTU(now, ev)
	}

	if l.phase == phaseProbing && now >= l.probe.dueAt {
		l.reportUnreachable(now)
		// Unanswered probes must not pile up during a long outage.
		l.discardSentBefore(now - l.cfg.idleTimeout)
		l.sendPing = true
		l.probe.dueAt = now + l.probe.interval
		l.probe.interval = min(l.probe.interval*3/2, int64(maxProbeInterval))
	}
}

func (l *link) tickUp(now int64, ev *events) {
	l.expireTickets(now, ev)
	l.retransmitRow(now)

	switch {
	case l.keyErr != nil:
		l.close(now, l.keyErr, false, ev)
		return
	case now-l.idleSince >= l.cfg.idleTimeout:
		l.fail(now, phaseProbing, l.noResponseError(), ev)
		return
	case l.unackedSince != 0 && now-l.unackedSince >= l.cfg.idleTimeout:
		why := fmt.Errorf("%w: %s acknowledged nothing for %v: check the firewall",
			errOneWay, l.path.dest, time.Duration(l.cfg.idleTimeout))
		l.fail(now, phaseProbing, why, ev)
		return
	case now-l.lastElicitingAt >= l.cfg.keepAlive:
		l.sendPing = true
	}

	// Loss detection and the probe timeout share one timer (RFC 9002 §6.2.1).
	if now < l.recoveryDeadline() {
		return
	}
	if l.lossTime != 0 {
		l.detectLost(now)
		return
	}
	l.onProbeTimeout(now)
}

// keepAliveDueSoon reports whether a packet that is sent anyway should serve as the next keep-alive.
func (l *link) keepAliveDueSoon(now int64) bool {
	return now-l.lastElicitingAt >= l.cfg.keepAlive*2/3
}

// compensateStall extends the idle timeouts if tick is called much too late. In that case the local
// process was stalled, and the peer's packets may still be waiting in the socket buffer.
//
// For example, a virtual machine is paused for 3s. If the timer runs before the reader when it
// resumes, every peer seems to have been silent for 3s, and all links would go down at once.
func (l *link) compensateStall(now int64) {
	// A deadline can lie far in the past without any stall (see retransmit), so count at most the
	// time since the previous tick.
	late := now - max(l.deadline(), l.tickedAt)
	l.tickedAt = now
	if late < l.cfg.keepAlive {
		return
	}

	l.idleSince = min(l.idleSince+late, now)
	if l.unackedSince != 0 {
		l.unackedSince = min(l.unackedSince+late, now)
	}
}

// failOnMTU takes the link down because the path drops datagrams of minDatagram bytes. Small
// packets may still get through, so the link would otherwise look healthy. It comes back up when a
// probe of minDatagram bytes is acknowledged.
func (l *link) failOnMTU(now int64, ev *events) {
	l.mtuFailedAt = 0
	why := fmt.Errorf(
		"%w for udp to %s: raise the MTU of all interfaces and tunnels on the path to %d, or disable the udp fabric",
		errPathMTU, l.path.dest, minDatagram+ipv6Overhead)

	switch {
	case l.phase == phaseUp:
		l.fail(now, phaseProbing, why, ev)
	case l.phase == phaseProbing && l.reported == reportedNothing:
		l.setDownReason(why)
		l.unreportedDown = why
	}
}

func (l *link) noResponseError() error {
	return fmt.Errorf(
		"%w from %s for %v: check the firewall, the advertised address, and that the MTU is at least %d",
		errNoResponse, l.path.dest, time.Duration(l.cfg.idleTimeout), minDatagram+ipv6Overhead)
}

// reportUnreachable schedules a link-down event for a link that has not come up within the idle
// timeout.
func (l *link) reportUnreachable(now int64) {
	if l.reported == reportedNothing && now-l.started >= l.cfg.idleTimeout {
		l.setDownReason(l.noResponseError())
		l.unreportedDown = l.downReason
	}
}

func (l *link) expireTickets(now int64, ev *events) {
	timeout := time.Duration(l.cfg.ticketTimeout)
	for i := range l.out {
		if o := &l.out[i]; o.expiry(timeout) <= now {
			cutoff := fabric.ExpiryCutoff(now, o.progressAt, timeout)
			ev.resolved = o.expire(cutoff, now, errTicketTimeout, l.cfg.peer, ev.resolved)
		}
	}
}

var errTicketTimeout = fabric.Lost(fabric.ErrTimeout)
