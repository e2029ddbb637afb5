package udp

import (
	"fmt"
	"math"
	"net/netip"
	"time"

	"github.com/raftdv/dv/fabric"
)

const (
	// ackDelay is how long a receiver delays an acknowledgement in the hope of sending it together
	// with data. The delay is long so that, in a request-response exchange, the timer rarely fires,
	// because each firing costs a few context switches.
	//
	// maxAckDelay is the delay that senders assume (the default of RFC 9000 §18.2). It is larger
	// than ackDelay because timers fire late on busy machines.
	ackDelay    = 20 * time.Millisecond
	maxAckDelay = 25 * time.Millisecond
	// ackEvery is the number of unacknowledged ack-eliciting packets that triggers an immediate
	// acknowledgement.
	ackEvery = 16
	// minProbeInterval and maxProbeInterval bound the backoff between the probes of a link that is
	// not up.
	minProbeInterval = 20 * time.Millisecond
	maxProbeInterval = time.Second
	// One packet in bulkFirstEvery gives the bulk lane the highest priority, so that the lane is
	// never starved.
	bulkFirstEvery = 8
	// farFuture is the deadline of a timer that is not set.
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
	phaseProbing linkPhase = iota // waiting for the peer to acknowledge a probe
	phaseUp
	phaseGated // SetGate has blocked all traffic with the peer
	phaseDead  // the session is closed permanently
)

// linkConfig holds the parts of Config and Session that a link needs. Durations are in nanoseconds.
type linkConfig struct {
	peer        fabric.MemberID
	incarnation uint64 // the peer's incarnation
	windows     [fabric.Lanes]int
	maxFrame    int
	queueFrames int

	ticketTimeout int64
	idleTimeout   int64
	keepAlive     int64
	rowInterval   int64

	rekeyAfter  uint64
	maxDatagram int    // largest datagram that the local interface can send
	burst       uint32 // the peer's share of the local socket buffer, in bytes
	sendIndex   uint64
	recvIndex   uint64
	fingerprint [16]byte // hash that identifies the session
	sendKey     *packetKey
	recvKey     *packetKey
	addr        netip.AddrPort // the peer's configured address
	random      func() uint64  // source of unpredictable path challenges
}

// A link is the protocol state machine for one session with one peer. Its inputs are the methods
// receive, accept, setRow, tick, release and setGate, which take the current time in monotonic
// nanoseconds. Its outputs are the datagrams from build, the events for the handler, and the timer
// deadline.
//
// Every int64 time in a link and its parts counts nanoseconds on the clock of Port.now, and every
// int64 duration is in nanoseconds too. These invariants hold between calls:
//
//  1. cc.inFlight is the total size of the packets in flight in sent. Every call of sent.remove is
//     therefore paired with cc.onAcked or cc.discard.
//  2. If anyAcked is set, largestAcked < sent.next(). validate rejects an ack that would break this.
//  3. Packet numbers and stream offsets continue across an outage.
//  4. phaseDead is final.
type link struct {
	cfg        linkConfig
	phase      linkPhase
	downReason error // why the link is not up
	downErr    error // downReason wrapped in fabric.ErrLinkDown, for Send

	sendKeys sendKeys
	recvKeys recvKeys
	rcvd     receivedPackets
	sent     sentPackets
	rtt      rttEstimate
	cc       newReno
	mtu      mtuSearch
	out      [fabric.Lanes]sendLane
	in       [fabric.Lanes]recvLane
	scratch  []byte // encoding buffer for frames that wrap around a send ring

	largestAcked    uint64 // never decreases; meaningful only if anyAcked is set
	anyAcked        bool   // an ack chunk has arrived
	peerBurst       uint64 // this link's share of the peer's socket buffer, in bytes
	peerWindowKnown bool   // the peer has advertised its flow control limits

	// Rows.
	row      localRow
	rowAcks  rowAckPolicy
	rowsOut  sentRows
	rowsIn   receivedRows
	peerRow  bufferedRow
	unpacked []byte     // the row of the packet being processed, decoded by validate
	lastRow  fabric.Row // the peer's newest row, without its sections

	// Failures.
	corrupt     bool  // the incoming streams can no longer be parsed
	mtuFailedAt int64 // when the path was found to drop even minimum-size datagrams, or 0
	keyErr      error // set when no more packets can be encrypted

	// Liveness. Each direction has its own timeout. If a firewall drops only outgoing packets, the
	// peer's packets keep advancing idleSince, and only unackedSince reveals the failure.
	idleSince       int64 // start of the idle timeout
	lastReceivedAt  int64 // arrival of the last packet, or 0
	lastAckAt       int64 // arrival of the last new acknowledgement, or 0
	unackedSince    int64 // start of the wait for an acknowledgement, or 0
	lastElicitingAt int64 // when the last ack-eliciting packet was sent
	tickedAt        int64 // when tick last ran
	probe           probeState

	// Loss detection.
	lossTime         int64          // deadline of the loss detection timer, or 0
	lastLost         optionalPacket // the last packet whose loss counted as congestion
	reorderThreshold uint64         // grows from packetThreshold to maxPacketThreshold; never shrinks
	ptoCount         uint           // consecutive probe timeouts
	ptoProbes        int            // probe packets that may be sent regardless of the congestion window
	lossRate         lossMeter

	// What the next packet carries, and when it may be sent.
	paceAt           int64 // when the pacer allows the next packet, or 0
	blocked          bool  // congestion control or pacing prevents sending data
	room             int   // bytes of the append and bulk lanes that the batch may still take; see backlog.go
	roomCheckedAt    int64
	sendPing         bool // the next packet must carry a ping chunk
	sendClose        bool // the next packet must carry a close chunk
	credit           creditState
	bytesSinceAckNow uint64 // ack-eliciting bytes sent since an ack was last requested or made progress
	laneTurn         int    // counts packets for bulkFirstEvery
	cork             cork
	batchCorked      bool // stream data is held back from the current batch for coalescing

	path           path
	started        int64
	reported       reportedState // link state last reported to the handler
	unreportedDown error         // reason of a failure not yet reported to the handler

	stats fabric.LinkStats
}

// localRow tracks the transmission of the local member's row.
//
// Invariant: acked <= seq and sent <= seq, and only sent ever decreases. sent can be below acked, if
// a row is acknowledged after it was queued for retransmission.
type localRow struct {
	encoded  []byte
	seq      uint64 // counts the calls of setRow
	acked    uint64 // newest seq that the peer has acknowledged
	sent     uint64 // newest seq that was sent; set back to acked to send the row again
	dueAt    int64  // when to send the newest row
	withheld bool   // WithholdRow has suspended sending
}

// bufferedRow holds a row of the peer that arrived while the handler was busy.
type bufferedRow struct {
	pending    []byte
	hasPending bool
	delivered  []byte // the buffer that the handler is reading
}

// probeState tracks the probes of a link that is not up.
type probeState struct {
	// first is the number of the first packet sent since the link last went down. Only the
	// acknowledgement of this packet or a later one can bring the link up, because an earlier one
	// shows only that the path worked before the failure.
	first    uint64
	acked    bool // such a packet was acknowledged, and had at least minDatagram bytes
	dueAt    int64
	interval int64
}

// onAcked records the acknowledgement of a packet of size bytes. A small packet does not count. On a
// path with an MTU of 1,000 bytes, pings and acks get through, so the link would come up and look
// healthy while every full datagram is dropped.
func (s *probeState) onAcked(number uint64, size uint32) {
	if number >= s.first && size >= minDatagram {
		s.acked = true
	}
}

// creditState tracks the window chunks, which grant flow control credit to the peer. Each chunk
// holds absolute limits and so supersedes all earlier ones.
//
// Invariant: acked <= seq, and neither decreases.
type creditState struct {
	seq   uint64 // counts the window chunks sent
	acked uint64 // newest seq that the peer has acknowledged
	dueAt int64  // when to send a window chunk, or farFuture
	// withheld stops the link from granting credit. It is set while too many earlier sessions with
	// the peer still have undelivered events.
	withheld bool
}

func newLink(cfg *linkConfig, now int64) (*link, error) {
	l := &link{
		cfg:       *cfg,
		row:       localRow{dueAt: farFuture},
		probe:     probeState{dueAt: now, interval: int64(minProbeInterval)},
		credit:    creditState{dueAt: now},
		room:      unlimitedRoom,
		idleSince: now,
		started:   now,
	}

	recv, err := newRecvKeys(cfg.recvKey)
	if err != nil {
		return nil, err
	}
	l.recvKeys = recv
	l.sendKeys = sendKeys{cur: cfg.sendKey, after: cfg.rekeyAfter}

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

// numberFrom sets the number of the link's first packet. The link must not have sent any. The nonce
// is derived from the packet number, so a session that started again at 0 under keys that were used
// before would repeat nonces.
func (l *link) numberFrom(first uint64) {
	l.sent.first = first
	l.sendKeys.first = first
	l.probe.first = first
}

func (l *link) setDownReason(why error) {
	l.downReason = why
	l.downErr = linkDown(why)
}

// shut reports whether the link is gated or dead, in which case it carries no traffic.
func (l *link) shut() bool {
	return l.phase == phaseGated || l.phase == phaseDead
}

// accept queues one frame, or returns the reason why the frame is refused.
func (l *link) accept(now int64, h *fabric.Header, prefix, body []byte, ticket uint64) error {
	if l.phase != phaseUp {
		return l.downErr
	}
	if !l.out[h.Lane].accept(h, prefix, body, ticket, now, &l.scratch) {
		return fabric.ErrNoCredit
	}
	l.cork.newFrames++
	return nil
}

// setRow replaces the local member's row. The row is due immediately if prompt is true, and
// otherwise after the configured RowInterval. The link retains row until the next call.
func (l *link) setRow(now int64, row []byte, prompt bool) {
	l.row.encoded = row
	l.row.seq++

	at := now
	if !prompt {
		at += l.cfg.rowInterval
	}

	// Keep an earlier deadline. Rows that are set more often than once per RowInterval would
	// otherwise postpone each other forever.
	l.row.dueAt = min(l.row.dueAt, at)
}

// rowPending reports whether the newest row needs to be sent or retransmitted.
func (l *link) rowPending() bool {
	return l.row.seq > l.row.sent && !l.row.withheld
}

// rowDue reports whether a pending row may wait no longer.
func (l *link) rowDue(now int64) bool {
	return l.rowPending() && now >= l.row.dueAt
}

// markUp brings the link up after the path was shown to work in both directions.
func (l *link) markUp(now int64) {
	l.phase = phaseUp
	l.unackedSince = 0
	l.ptoCount = 0
	l.idleSince = now
	l.setDownReason(nil)

	// If this member started before the peer, its first probes went unanswered. Counted as
	// congestion, they would end slow start before any data was sent, and the first large transfer
	// over a long path would take seconds (TestLossBeforeLinkIsUpIsNotCongestion). init forgets the
	// losses detected so far, and recoveryStart excuses the probes that are still in flight.
	l.cc.init()
	l.cc.recoveryStart = now
	l.lossRate.restart(l.sent.next())

	// The peer may have missed the newest row while the link was down.
	if l.row.seq > l.row.acked {
		l.row.sent = l.row.acked
		l.row.dueAt = now
	}
}

// fail takes the link down and moves it to the given phase. All queued frames are reported as lost.
// When the link comes back up, the receiver learns which frames are missing.
func (l *link) fail(now int64, to linkPhase, why error, ev *events) {
	if l.phase == phaseDead {
		return
	}

	// The handler learns of the failure if it believes that the link is up, or if it would
	// otherwise never learn that the link existed.
	diesUnreported := to == phaseDead && l.reported == reportedNothing
	if l.reported == reportedUp || diesUnreported {
		l.unreportedDown = why
	}
	l.setDownReason(why)
	l.phase = to
	l.probe.acked = false
	l.probe.first = l.sent.next()

	lost := fabric.Lost(l.downErr)
	for i := range l.out {
		ev.resolved = l.out[i].expire(math.MaxInt64, now, lost, l.cfg.peer, ev.resolved)
	}

	// Forget everything in flight. The row and the flow control limits will be sent again.
	l.discardSentBefore(math.MaxInt64)
	l.rowAcks.requestNext()
	l.row.sent = l.row.acked
	l.credit.dueAt = now
	l.ptoProbes = 0
	l.sendPing = false
	l.unackedSince = 0
	l.lossTime = 0
	l.ptoCount = 0
	l.paceAt = 0
	l.cork = cork{}
	l.batchCorked = false

	// The path may be a different one when the link returns, so measure it from scratch.
	l.probe.interval = int64(minProbeInterval)
	l.probe.dueAt = now
	l.cc.init()
	l.mtu.init(l.cfg.maxDatagram, now)
	l.path.reset(l.path.home)
}

// setGate blocks or unblocks all traffic on the link.
func (l *link) setGate(now int64, open bool, ev *events) {
	switch {
	case !open && l.phase != phaseGated:
		l.fail(now, phaseGated, errGateClosed, ev)
	case open && l.phase == phaseGated:
		l.phase = phaseProbing
		l.probe.dueAt = now
		l.idleSince = now
		l.setDownReason(errNotYetUp)
	}
}

// close takes the link down permanently. If notifyPeer is true and the link was up, the next packet
// carries a close chunk.
func (l *link) close(now int64, why error, notifyPeer bool, ev *events) {
	l.sendClose = notifyPeer && l.phase == phaseUp
	l.fail(now, phaseDead, why, ev)
}

// resetPathState resets the RTT estimate, congestion controller and path MTU after the peer's
// address has changed (RFC 9000 §9.4).
func (l *link) resetPathState(now int64) {
	l.rtt = rttEstimate{}

	// Packets on the old path stay in flight until they are acknowledged or lost.
	flying := l.cc.inFlight
	l.cc.init()
	l.cc.inFlight = flying
	l.mtu.init(l.cfg.maxDatagram, now)
}

// collectUp appends a link-up event to ev if the handler has not been notified that the link is up.
// If a link-down event is still unreported, collectUp appends that event first. It must be called
// before frames are collected.
func (l *link) collectUp(ev *events) {
	if l.phase != phaseUp || (l.unreportedDown == nil && l.reported == reportedUp) {
		return
	}

	l.collectDown(ev)
	ev.state(fabric.LinkState{Up: true, Incarnation: l.cfg.incarnation})
	l.reported = reportedUp
}

func (l *link) collectDown(ev *events) {
	if l.unreportedDown != nil {
		ev.state(fabric.LinkState{Incarnation: l.cfg.incarnation, Err: l.unreportedDown})
		l.unreportedDown = nil
		l.reported = reportedDown
	}
}

// hasStateChange reports whether the link has gone up or down without the handler being notified.
func (l *link) hasStateChange() bool {
	return l.unreportedDown != nil || (l.phase == phaseUp && l.reported != reportedUp)
}

// collect appends the events that wait for the handler to ev. It takes at most deliverBatch frames
// from each lane, so that a backlog in one lane does not delay a lane of higher priority. The bytes
// in the events stay valid until release is called.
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

	if l.peerRow.hasPending {
		l.peerRow.hasPending = false
		ev.row(l.peerRow.pending)
		// The next row must not overwrite the one that the handler is reading.
		l.peerRow.pending, l.peerRow.delivered = l.peerRow.delivered, l.peerRow.pending
	}

	// A failure is reported after the data that was collected above.
	l.collectDown(ev)
}

// abort closes the session because the peer violated the protocol.
func (l *link) abort(now int64, err error, ev *events) {
	if l.phase == phaseDead {
		return
	}
	l.corrupt = true
	l.close(now, fmt.Errorf("%w: %w", errProtocol, err), true, ev)
}

// continueStats initializes the counters with the totals of earlier sessions.
func (l *link) continueStats(past *fabric.LinkStats) {
	l.stats = *past
	for i, lane := range past.Lane {
		lane.RTT = 0
		l.out[i].stats = lane
		l.in[i].delivered = lane.Delivered
		l.in[i].gaps = lane.Gaps
	}
}

// snapshot stores the link's current statistics in s.
func (l *link) snapshot(s *fabric.LinkStats) {
	*s = l.stats
	s.Peer = l.cfg.peer
	s.Incarnation = l.cfg.incarnation
	s.Up = l.phase == phaseUp
	s.RTT = time.Duration(l.rtt.smoothed)

	for i := range s.Lane {
		l.out[i].snapshot(&s.Lane[i])
		s.Lane[i].Delivered = l.in[i].delivered
		s.Lane[i].Gaps = l.in[i].gaps
	}
}
