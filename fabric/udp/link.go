package udp

import (
	"fmt"
	"math"
	"net/netip"
	"time"

	"github.com/raftdv/dv/fabric"
)

const (
	// ackDelay is how long an acknowledgement waits for company, and
	// maxAckDelay what senders assume (the default of RFC 9000 §18.2): timers
	// fire late on busy machines. While messages go to and fro the timer fires
	// for nothing, and each time costs a few switches between threads.
	ackDelay    = 20 * time.Millisecond
	maxAckDelay = 25 * time.Millisecond
	// ackEvery packets are acknowledged at once, asked or not.
	ackEvery = 16
	// minProbeInterval and probeLast are the intervals at which a link that is not
	// up probes its path.
	minProbeInterval = 20 * time.Millisecond
	maxProbeInterval = time.Second
	// bulkFirstEvery: one in so many packets offers itself to the bulk lane first,
	// so that it is never starved.
	bulkFirstEvery = 8
	// farFuture is the deadline of what is not due.
	farFuture = math.MaxInt64
)

type reportedState uint8

const (
	reportedNothing reportedState = iota
	reportedUp
	reportedDown
)

type linkPhase uint8

const (
	phaseProbing linkPhase = iota // no answer yet, or no longer
	phaseUp
	phaseGated // the gate is shut: silence in both directions
	phaseDead  // the session is over
)

// linkConfig is the part of Config and Session that a link needs. Durations are
// nanoseconds.
type linkConfig struct {
	peer        fabric.MemberID
	incarnation uint64 // of the peer
	windows     [fabric.Lanes]int
	maxFrame    int
	queueFrames int

	ticketTimeout, idleTimeout, keepAlive, rowInterval int64

	rekeyAfter  uint64
	maxDatagram int    // largest datagram that the local interface takes
	burst       uint32 // what this member's socket buffer takes from the peer
	sendIndex   uint64
	recvIndex   uint64
	fingerprint [16]byte // of the session
	sendKey     *packetKey
	recvKey     *packetKey
	addr        netip.AddrPort // Session.Addr
	random      func() uint64  // nobody can tell what it returns
}

// link is one session with one peer: the protocol as a state machine. Inputs
// are receive, accept, setRow, tick, release and setGate; each takes the time,
// monotonic nanoseconds. Outputs are what build writes, what events collect, and
// deadline.
type link struct {
	cfg        linkConfig
	phase      linkPhase
	downReason error // of not being up
	downErr    error // the same for Send, wraps fabric.ErrLinkDown

	sendKeys sendKeys
	recvKeys recvKeys
	rcvd     receivedPackets
	sent     sentPackets
	rtt      rttEstimate
	cc       newReno
	mtu      mtuSearch
	out      [fabric.Lanes]sendLane
	in       [fabric.Lanes]recvLane
	scratch  []byte // for frames that wrap around a ring

	largestAcked    uint64
	anyAcked        bool
	peerBurst       uint64
	peerWindowKnown bool // the peer has stated its windows

	row      []byte // this member's own, encoded
	rowSeq   uint64 // rises with each row; 0: none
	rowAcked uint64
	rowSent  uint64
	rowAt    int64 // when rowSeq is to be sent
	rowAcks  rowAckPolicy
	rowsOut  sentRows
	withheld bool // the row is not sent

	pendingRow    []byte // the peer's, if the handler was busy
	deliveredRow  []byte // the one that the handler looks at
	hasPendingRow bool
	rowsIn        receivedRows
	unpacked      []byte     // the row of the datagram that is looked at
	corrupt       bool       // the streams cannot be read any more
	mtuFailedAt   int64      // when the path was found not to carry the base size; 0: it does
	keyErr        error      // no packet may be sent any more
	lastRow       fabric.Row // newest received, without sections

	idleSince        int64  // when the peer was last heard
	lastReceivedAt   int64  // when its last datagram came; 0: none did
	lastAckAt        int64  // when it last acknowledged something; 0: never
	unackedSince     int64  // since when an answer is owed; 0: none
	firstProbe       uint64 // an ack from here on proves both directions
	probeAcked       bool
	probeAt          int64
	probeInterval    int64
	lastElicitingAt  int64  // when the last packet that wants an ack was sent
	tickedAt         int64  // when tick last ran
	lossTime         int64  // time threshold; 0: none
	lastLost         uint64 // the packet that was taken for lost last, plus 1; 0: none
	reorderThreshold uint64 // by so many others a packet is taken for lost
	paceAt           int64  // when pacing allows more; 0: not paced
	blocked          bool   // the windows have no room for content
	ptoCount         uint
	ptoProbes        int    // packets to be sent whatever the congestion window says
	sendPing         bool   // a ping is due
	sendClose        bool   // a close is due
	windowSeq        uint64 // of the newest statement of credit
	windowAck        uint64
	windowAt         int64 // when credit is to be stated; farFuture: not
	creditWithheld   bool  // no credit is stated: too much waits for the handler
	bytesSinceAckNow uint64
	laneTurn         int
	cork             cork
	batchCorked      bool // the content of this batch waits for company

	path           path
	started        int64
	reported       reportedState // what the handler believes
	unreportedDown error         // the link was down since

	stats fabric.LinkStats
}

func newLink(cfg *linkConfig, now int64) (*link, error) {
	l := &link{cfg: *cfg, windowAt: now, probeInterval: int64(minProbeInterval), probeAt: now, idleSince: now, started: now, rowAt: farFuture}
	recv, err := newRecvKeys(cfg.recvKey)
	if err != nil {
		return nil, err
	}
	l.recvKeys, l.sendKeys = recv, sendKeys{cur: cfg.sendKey, after: cfg.rekeyAfter}
	for i := range l.out {
		l.out[i].init(fabric.Lane(i), cfg.windows[i], cfg.queueFrames)
		l.in[i].init(fabric.Lane(i), cfg.windows[i], cfg.maxFrame)
	}
	l.rowAcks.requestNext()
	l.reorderThreshold = packetThreshold
	l.cc.init()
	l.mtu.init(cfg.maxDatagram, now)
	l.path.reset(cfg.addr)
	l.setDownReason(errNotYetUp)
	return l, nil
}

func (l *link) setDownReason(why error) { l.downReason, l.downErr = why, linkDown(why) }

// accept queues one frame. The error is the reason of a refusal.
func (l *link) accept(now int64, h *fabric.Header, patch, body []byte, ticket uint64) error {
	if l.phase != phaseUp {
		return l.downErr
	}
	if !l.out[h.Lane].accept(h, patch, body, ticket, now, &l.scratch) {
		return fabric.ErrNoCredit
	}
	l.cork.newFrames++
	return nil
}

// setRow replaces the row to publish; row is retained until the next call.
func (l *link) setRow(now int64, row []byte, prompt bool) {
	l.row, l.rowSeq = row, l.rowSeq+1
	at := now
	if !prompt {
		at += l.cfg.rowInterval
	}
	l.rowAt = min(l.rowAt, at)
}

// rowPending reports whether the newest row should be sent (again).
func (l *link) rowPending() bool { return l.rowSeq > l.rowSent && !l.withheld }

// markUp notes that the path works in both directions.
func (l *link) markUp(now int64) {
	l.phase, l.unackedSince, l.ptoCount = phaseUp, 0, 0
	l.idleSince = now
	l.setDownReason(nil)
	// The peer may not have listened before: what it has missed says nothing about congestion.
	l.cc.init()
	l.cc.recoveryStart = now
	if l.rowSeq > l.rowAcked {
		l.rowSent, l.rowAt = l.rowAcked, now
	}
}

// fail takes the link down: everything queued is lost (F2), and the receiver
// will hear so when it can be reached again.
func (l *link) fail(now int64, to linkPhase, why error, ev *events) {
	if l.phase == phaseDead {
		return
	}
	if l.reported == reportedUp || to == phaseDead && l.reported == reportedNothing {
		l.unreportedDown = why
	}
	l.setDownReason(why)
	l.phase, l.probeAcked, l.firstProbe = to, false, l.sent.next()
	lost := fabric.Lost(l.downErr)
	for i := range l.out {
		ev.resolved = l.out[i].expire(math.MaxInt64, now, lost, l.cfg.peer, ev.resolved)
	}
	l.discardSentBefore(math.MaxInt64)
	l.rowAcks.requestNext()
	l.rowSent, l.windowAt, l.ptoProbes, l.sendPing = l.rowAcked, now, 0, false
	l.unackedSince, l.lossTime, l.ptoCount, l.paceAt = 0, 0, 0, 0
	l.cork, l.batchCorked = cork{}, false
	l.probeInterval, l.probeAt = int64(minProbeInterval), now
	l.cc.init()
	l.mtu.init(l.cfg.maxDatagram, now)
	l.path.reset(l.path.home)
}

// discardSentBefore settles the outstanding packets that were sent before a time, with no
// conclusion.
func (l *link) discardSentBefore(before int64) {
	for n := l.sent.first; n < l.sent.next(); n++ {
		if p := l.sent.get(n); p != nil && p.at < before {
			l.cc.discard(uint64(p.size))
			l.retransmit(p)
			l.sent.remove(p)
		}
	}
	l.sent.trim()
}

// setGate shuts or opens the link.
func (l *link) setGate(now int64, open bool, ev *events) {
	switch {
	case !open && l.phase != phaseGated:
		l.fail(now, phaseGated, errGateClosed, ev)
	case open && l.phase == phaseGated:
		l.phase, l.probeAt, l.idleSince = phaseProbing, now, now
		l.setDownReason(errNotYetUp)
	}
}

// close takes the link down for good. With goodbye the peer is told.
func (l *link) close(now int64, why error, notifyPeer bool, ev *events) {
	l.sendClose = notifyPeer && l.phase == phaseUp
	l.fail(now, phaseDead, why, ev)
}

// resetPathState notes that the peer is now at another address: what is known of the
// path is void (RFC 9000 §9.4).
func (l *link) resetPathState(now int64) {
	l.rtt = rttEstimate{}
	flying := l.cc.inFlight
	l.cc.init()
	l.cc.inFlight = flying
	l.mtu.init(l.cfg.maxDatagram, now)
}

// collectUp collects what the handler has to know before it sees frames.
func (l *link) collectUp(ev *events) {
	if l.phase != phaseUp || l.unreportedDown == nil && l.reported == reportedUp {
		return
	}
	l.collectDown(ev)
	ev.state(fabric.LinkState{Up: true, Incarnation: l.cfg.incarnation})
	l.reported = reportedUp
}

func (l *link) collectDown(ev *events) {
	if l.unreportedDown != nil {
		ev.state(fabric.LinkState{Incarnation: l.cfg.incarnation, Err: l.unreportedDown})
		l.unreportedDown, l.reported = nil, reportedDown
	}
}

// hasStateChange reports whether the handler has to be told of the link's state.
func (l *link) hasStateChange() bool {
	return l.unreportedDown != nil || l.phase == phaseUp && l.reported != reportedUp
}

// collect collects what waits for the handler, of each lane at most deliverBatch
// frames: so a backlog does not hold up what comes on a lane before it. Bytes in
// the events stay valid until release.
func (l *link) collect(now int64, ev *events) {
	l.collectUp(ev)
	for i := range l.in {
		if l.corrupt {
			break
		}
		if err := l.in[i].take(ev, deliverBatch); err != nil {
			l.abort(now, err, ev)
		}
	}
	if l.hasPendingRow {
		l.hasPendingRow = false
		ev.row(l.pendingRow)
		l.pendingRow, l.deliveredRow = l.deliveredRow, l.pendingRow
	}
	l.collectDown(ev)
}

// release notes that the handler is through with what take gave it.
func (l *link) release(now int64) {
	for i := range l.in {
		in := &l.in[i]
		in.release()
		switch owed := in.ungranted(); {
		case owed >= in.window/4:
			l.windowAt = min(l.windowAt, now)
		case owed >= in.window/creditGranularity:
			l.windowAt = min(l.windowAt, now+int64(ackDelay))
		}
	}
}

// creditGranularity: credit below this part of a window is not worth a statement.
// Windows exceed the largest frame by more than that.
const creditGranularity = 64

// abort ends the session because the peer's stream cannot be read.
func (l *link) abort(now int64, err error, ev *events) {
	if l.phase == phaseDead {
		return
	}
	l.corrupt = true
	l.close(now, fmt.Errorf("%w: %w", errProtocol, err), true, ev)
}

// setBurst changes what this member's socket buffer takes from the peer.
func (l *link) setBurst(now int64, burst uint32) {
	if l.cfg.burst != burst {
		l.cfg.burst = burst
		l.windowAt = min(l.windowAt, now+int64(ackDelay))
	}
}

// continueStats has the counters go on from those of former sessions.
func (l *link) continueStats(past *fabric.LinkStats) {
	l.stats = *past
	for i, lane := range past.Lane {
		lane.RTT = 0
		l.out[i].stats, l.in[i].delivered, l.in[i].gaps = lane, lane.Delivered, lane.Gaps
	}
}

// snapshot completes the counters.
func (l *link) snapshot(s *fabric.LinkStats) {
	*s = l.stats
	s.Peer, s.Incarnation, s.Up = l.cfg.peer, l.cfg.incarnation, l.phase == phaseUp
	s.RTT = time.Duration(l.rtt.smoothed)
	for i := range s.Lane {
		l.out[i].snapshot(&s.Lane[i])
		s.Lane[i].Delivered, s.Lane[i].Gaps = l.in[i].delivered, l.in[i].gaps
	}
}

// window is the number of bytes that may be in flight.
func (l *link) window() uint64 {
	w := l.cc.window
	if c := l.peerBufferLimit(); c < w {
		w = c
	}
	return max(w, minDatagram)
}

// peerBufferLimit is what the peer's socket buffer takes; see burstRTT.
func (l *link) peerBufferLimit() uint64 {
	return l.peerBurst * uint64(max(int64(burstRTT), l.rtt.min)) / uint64(burstRTT)
}

// datagramSize is the largest size to send: at least four to a window, so that
// acknowledgements keep coming. After the second probe timeout in a row the
// size itself is under suspicion.
func (l *link) datagramSize() int {
	if l.ptoCount > 1 {
		return minDatagram
	}
	return min(l.mtu.size, max(minDatagram, int(l.window()/4)))
}

// deadline is when tick or build have something to do, at the latest.
func (l *link) deadline() int64 {
	d := int64(farFuture)
	if l.phase == phaseGated || l.phase == phaseDead {
		return d
	}
	if l.mtuFailedAt != 0 {
		return l.mtuFailedAt
	}
	if l.rcvd.pending > 0 && !l.sent.exhausted() {
		d = min(d, l.rcvd.ackAt)
	}
	if l.phase == phaseProbing {
		return min(d, l.probeAt)
	}
	for i := range l.out {
		d = min(d, l.out[i].expiry(time.Duration(l.cfg.ticketTimeout)))
	}
	if l.rowPending() && !l.blocked {
		d = min(d, l.rowAt)
	}
	d = min(d, l.rowAcks.deadline)
	if l.paceAt != 0 {
		d = min(d, l.paceAt)
	}
	if l.cork.number != 0 && l.queuedBytes() > 0 {
		d = min(d, l.cork.until)
	}
	if !l.sent.exhausted() && !l.creditWithheld {
		d = min(d, l.windowAt)
	}
	d = min(d, l.recoveryDeadline(), l.idleSince+l.cfg.idleTimeout, l.lastElicitingAt+l.cfg.keepAlive)
	if l.unackedSince != 0 {
		d = min(d, l.unackedSince+l.cfg.idleTimeout)
	}
	if l.mtu.size < l.mtu.ceiling && l.mtu.probing == 0 {
		d = min(d, l.mtu.raiseAt)
	}
	return d
}

// recoveryDeadline is the loss timer or else the probe timeout (RFC 9002
// §6.2.1).
func (l *link) recoveryDeadline() int64 {
	if l.lossTime != 0 {
		return l.lossTime
	}
	if l.sent.inFlight == 0 {
		return farFuture
	}
	// The link goes down after the idle timeout; until then a few probes are
	// wanted whatever the back-off.
	backOff := min(l.rtt.pto()<<min(l.ptoCount, 16), max(l.cfg.idleTimeout/8, l.rtt.pto()))
	return l.lastElicitingAt + backOff
}
