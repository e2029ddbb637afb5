package udp

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/port"
)

const (
	// inlineBurst is the number of times that Send transmits on the caller's goroutine while the
	// handler processes the peer's packets. Further frames arrive fast enough to benefit from
	// batching, so they are left to the pump.
	inlineBurst = 2
	// inlineRounds is the number of batches that a goroutine transmits itself before it leaves the
	// rest to the pump.
	inlineRounds = 2
	// maxRetiredLinks is the maximum number of replaced sessions per peer that may hold undelivered
	// events.
	maxRetiredLinks = 4
)

// A peer connects the link for one remote member to the socket and the handler. mu guards its
// mutable fields, and is never held during a transmission or a handler call.
type peer struct {
	port *Port
	id   fabric.MemberID

	mu         sync.Mutex
	link       *link   // nil if there is no session
	retired    []*link // replaced links with undelivered events, oldest first
	gateClosed bool    // SetGate has blocked traffic with the peer
	closed     bool

	// delivering is set while a goroutine calls the handler for this peer. That goroutine also
	// delivers all events that arrive in the meantime.
	delivering bool

	// flushing is set while a goroutine transmits to this peer. That goroutine checks for more data
	// before it stops.
	flushing     bool
	batchBlocked bool         // batch is encrypted and waits for socket buffer space
	queued       bool         // the peer is queued for the pump
	deadline     atomic.Int64 // the link's next timer deadline; written under mu, read without it
	batch        *batch       // nil if there is no session
	inlineBudget int

	row      []byte // the local member's newest row, encoded, or empty
	withheld bool   // WithholdRow has suspended rows to the peer

	past              fabric.LinkStats // totals of earlier sessions
	sequences         sequenceState
	newestIncarnation uint64     // Connect rejects sessions of older incarnations
	lastRow           fabric.Row // the peer's newest row in an earlier session, without its sections
}

// sequenceState carries frame sequence numbers from one session to the next. The numbering
// continues until one of the two members restarts, so that the receiver can detect frames that were
// lost between sessions. See fabric.Gap.
type sequenceState struct {
	incarnation uint64
	send        [fabric.Lanes]uint64 // next sequence number to send in each lane
	recv        [fabric.Lanes]uint64 // next sequence number to receive in each lane
}

func newPeer(p *Port, id fabric.MemberID) *peer {
	pe := &peer{port: p, id: id}
	pe.deadline.Store(farFuture)
	return pe
}

// accept queues the frame o for its destination with index j. pe.mu must be held.
func (pe *peer) accept(now int64, o *fabric.Outgoing, j int, h *fabric.Header) error {
	switch {
	case pe.closed:
		return fabric.ErrClosed
	case pe.link == nil: // Disconnect was called concurrently with Send.
		return fabric.ErrUnknownPeer
	}

	port.FillHeader(h, o)
	return pe.link.accept(now, h, port.Prefix(o, j), o.Body, o.Ticket)
}

// flush arranges for the queued frames to be transmitted. pe.mu must be held.
//
// While the handler is running for this peer, the caller is probably the handler sending a reply,
// so flush transmits on the caller's goroutine and saves a goroutine wake-up. Any other caller,
// such as a Raft loop, has more work to do and often queues more frames that can share the
// datagram, so flush leaves transmission to the pump. In a five-member group with one proposal in
// flight, always transmitting on the caller's goroutine cost a sixth more CPU time per commit and
// raised the 99th percentile latency by a third.
func (pe *peer) flush(now int64) {
	if pe.flushing || pe.queued {
		return // Another goroutine will find the frames.
	}

	// The acknowledgement that uncorks the link triggers the transmission. The timer is needed in
	// case it is late.
	if l := pe.link; l.corked(now) && !l.rowDue(now) {
		pe.port.pump.setDeadline(pe, min(pe.deadline.Load(), pe.link.cork.until), now)
		return
	}

	if !pe.delivering || pe.inlineBudget <= 0 || !pe.port.info.nonBlocking {
		pe.port.pump.queue(pe)
		return
	}
	pe.inlineBudget--
	pe.transmit(inlineRounds, false)
}

// transmit sends at most rounds batches and leaves the rest to the pump. If wait is true, transmit
// may block on a full socket buffer, which only the pump is allowed to do. pe.mu must be held, and
// is released during socket operations.
func (pe *peer) transmit(rounds int, wait bool) {
	if pe.flushing || pe.link == nil {
		return
	}
	if pe.batchBlocked && !wait {
		pe.port.pump.queue(pe)
		return
	}

	pe.flushing = true
	done := false
	for ; rounds > 0 && !done; rounds-- {
		done = pe.sendBatch(wait)
	}
	pe.flushing = false

	if !done {
		pe.port.pump.queue(pe)
	}

	// The session may have ended while the lock was released.
	if pe.link != nil {
		pe.port.pump.setDeadline(pe, pe.link.deadline(), pe.port.now())
	}
}

// sendBatch transmits one batch and reports whether the caller should stop sending.
func (pe *peer) sendBatch(wait bool) (done bool) {
	l := pe.link
	if l == nil {
		return true
	}

	// A batch that found the socket buffer full is already encrypted, and goes first.
	b := pe.batch
	isNew := !pe.batchBlocked
	if isNew {
		pe.fillBatch()
		if b.count == 0 {
			return true
		}
	}
	pe.batchBlocked = false

	// While the lock is released, pe.flushing keeps other goroutines away from the batch.
	pe.mu.Unlock()
	if isNew {
		b.encrypt()
	}
	n, err := b.out.send(b.unsent(), b.seg, b.to, wait)
	pe.mu.Lock()

	b.sent += n
	switch {
	case b != pe.batch:
		// The peer was disconnected in the meantime.
	case err == errAgain && !wait:
		pe.batchBlocked = true
		pe.port.pump.queue(pe)
		return true
	case err == errTooBig && l == pe.link:
		if now := pe.port.now(); l.mtu.onTooBig(b.seg, now) {
			l.mtuFailedAt = now
		}
	}
	// Ignore other errors. Loss detection treats the unsent datagrams as lost in the network.
	return false
}

// resolve reports acknowledged and lost frames to the handler. The caller must hold no lock.
func (pe *peer) resolve(settled []fabric.Resolution) {
	if len(settled) > 0 {
		pe.port.handler.Resolve(settled)
	}
}

// notifyAsync starts goroutines that report to the handler the acknowledged and lost frames in ev
// and any link state changes. It is used on rare code paths whose callers must not block in the
// handler. pe.mu must be held.
func (pe *peer) notifyAsync(ev *events) {
	if pe.closed {
		pe.port.deferToClose(ev.resolved)
		return
	}

	if len(ev.resolved) > 0 {
		// The caller reuses ev.
		settled := append([]fabric.Resolution(nil), ev.resolved...)
		pe.port.group.Go(func() { pe.port.handler.Resolve(settled) })
	}

	// A goroutine that is already delivering will find the events itself.
	hasEvents := len(pe.retired) > 0 || (pe.link != nil && pe.link.hasStateChange())
	if hasEvents && !pe.delivering {
		pe.delivering = true
		pe.port.group.Go(func() { newDeliverer().run(pe) })
	}
}

// replace closes the current session, if any, and installs l as the new link unless l is nil. pe.mu
// and the port's mu must be held.
func (pe *peer) replace(l *link, s *Session, why error, notifyPeer bool, ev *events) {
	now := pe.port.now()
	if old := pe.link; old != nil {
		old.close(now, why, notifyPeer, ev)
		if notifyPeer {
			pe.transmit(1, false)
		}
		pe.port.firstPacket = max(pe.port.firstPacket, old.sent.next())
		pe.retire(old)
	}

	pe.link = l
	pe.batchBlocked = false
	if l == nil {
		// The peer may never return, so it keeps only its numbering and its counters.
		pe.batch = nil
		pe.row = nil
		return
	}

	// Packet numbers always continue. Sequence numbers and row versions continue unless the peer
	// has restarted.
	l.numberFrom(pe.port.firstPacket)
	if pe.sequences.incarnation != s.PeerIncarnation {
		pe.sequences = sequenceState{incarnation: s.PeerIncarnation}
		pe.lastRow = fabric.Row{}
	}
	pe.newestIncarnation = s.PeerIncarnation
	for i, n := range pe.sequences.send {
		l.out[i].resume(n)
	}
	l.lastRow = pe.lastRow
	l.continueStats(&pe.past)

	// While retired links hold frames, the next sequence numbers to receive are not known yet.
	// passSequences sets them later.
	if len(pe.retired) == 0 {
		pe.restoreRecvSequences(l)
	}
	l.credit.withheld = len(pe.retired) == maxRetiredLinks

	if len(pe.row) > 0 {
		l.setRow(now, pe.row, true)
	}
	l.row.withheld = pe.withheld
	if pe.gateClosed {
		l.setGate(now, false, ev)
	}

	if pe.batch == nil {
		pe.batch = &batch{out: pe.port.socket.newSender(), buf: make([]byte, maxBatch)}
	}
}

// retire detaches a closed link, and queues it in pe.retired if it may still have events for the
// handler.
func (pe *peer) retire(old *link) {
	for i := range old.out {
		pe.sequences.send[i] = old.out[i].link
	}
	pe.lastRow = old.lastRow
	old.snapshot(&pe.past)
	pe.link = nil

	if !pe.delivering && !old.hasStateChange() {
		pe.saveRecvSequences(old)
		return
	}

	// If pe.retired is full, the link can be dropped. It was created without flow control credit,
	// so it holds no frames.
	if len(pe.retired) < maxRetiredLinks {
		pe.retired = append(pe.retired, old)
	}
}

// saveRecvSequences saves the receive sequence numbers of a link that has delivered all of its
// frames.
func (pe *peer) saveRecvSequences(old *link) {
	if old.cfg.incarnation != pe.sequences.incarnation {
		return
	}
	for i := range old.in {
		pe.sequences.recv[i] = old.in[i].link
	}
}

// passSequences is called when the closed link f has delivered all its events. It copies the
// receive sequence numbers of f to the link of the following session, unless the peer restarted
// between the two sessions. It also lets the current link grant flow control credit again.
func (pe *peer) passSequences(f *link, now int64) {
	pe.saveRecvSequences(f)

	to := pe.link
	if len(pe.retired) > 0 {
		to = pe.retired[0]
	}
	if to != nil && to.cfg.incarnation == f.cfg.incarnation {
		for i := range to.in {
			to.in[i].link = f.in[i].link
		}
	}

	if l := pe.link; l != nil && l.credit.withheld {
		l.credit.withheld = false
		l.credit.dueAt = now
	}
}

// restoreRecvSequences initializes the receive sequence numbers of l from the saved state. No
// retired link may have frames left to deliver.
func (pe *peer) restoreRecvSequences(l *link) {
	if l.cfg.incarnation != pe.sequences.incarnation {
		return
	}
	for i, n := range pe.sequences.recv {
		l.in[i].link = max(n, firstLinkSeq)
	}
}

// nextEvents releases the events that were just delivered and collects the next events into ev,
// oldest link first. If there are none, it clears pe.delivering and returns false. pe.mu must be
// held.
func (pe *peer) nextEvents(now int64, ev *events) (more bool) {
	for len(pe.retired) > 0 {
		f := pe.retired[0]
		f.release(now)
		f.collect(now, ev)
		if len(ev.list) > 0 {
			return true
		}
		pe.retired = slices.Delete(pe.retired, 0, 1) // Reslicing would keep the link alive.
		pe.passSequences(f, now)
	}

	if pe.link != nil {
		pe.link.release(now)
		pe.link.collect(now, ev)
	}
	pe.delivering = len(ev.list) > 0
	return pe.delivering
}

// tick runs the link's timers and returns their next deadline. pe.mu must be held.
func (pe *peer) tick(now int64, ev *events) (next int64) {
	l := pe.link
	if l == nil {
		return farFuture
	}

	if l.deadline() <= now {
		l.tick(now, ev)
		pe.transmit(inlineRounds, false)
		pe.notifyAsync(ev)
	}

	// transmit releases the lock, so the link may have changed.
	if pe.link == nil {
		return farFuture
	}
	return pe.link.deadline()
}
