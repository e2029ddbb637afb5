package udp

import (
	"sync"
	"sync/atomic"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/port"
)

const (
	// inlineBurst is how many batches in a row callers of Send transmit
	// themselves while the handler is told of what the peer sent. Beyond it
	// frames come faster than they should leave one by one.
	inlineBurst = 2
	// inlineRounds bounds what a caller or reader transmits before it leaves
	// the rest to the pump, in batches.
	inlineRounds = 2
	// maxRetiredLinks bounds the replaced sessions of a peer that have something left
	// to hand over.
	maxRetiredLinks = 4
)

// peer drives the link to one member. mu guards everything in it; it is never
// held while the kernel or a handler works.
type peer struct {
	port *Port
	id   fabric.MemberID

	mu         sync.Mutex
	link       *link   // nil: no session
	retired    []*link // replaced, with frames that the handler has not seen
	gateClosed bool    // the gate
	closed     bool

	// delivering: a goroutine calls the handler about this peer. It hands over all
	// that comes meanwhile.
	delivering bool

	// flushing: a goroutine transmits to this peer, and looks again when it is
	// done.
	flushing     bool
	batchBlocked bool         // the batch waits for the socket
	queued       bool         // the pump knows
	deadline     atomic.Int64 // of the link, as the pump knows it; changes under mu
	out          sender
	batch        batch
	inlineBudget int

	row      []byte // newest that is to be published, encoded; empty: none
	withheld bool   // the row is not sent

	past              fabric.LinkStats // up to the end of the last session
	sequences         sequenceState
	newestIncarnation uint64     // incarnation: no older one is connected after it
	lastRow           fabric.Row // newest that came in a former session, without sections
}

// sequenceState outlives sessions: frames between two incarnations are numbered
// through (see fabric.Gap).
type sequenceState struct {
	incarnation uint64
	send, recv  [fabric.Lanes]uint64 // the next frame's
}

func newPeer(p *Port, id fabric.MemberID) *peer {
	pe := &peer{port: p, id: id, out: p.socket.newSender()}
	pe.deadline.Store(farFuture)
	return pe
}

// accept queues one frame for destination j of o. mu is held.
func (pe *peer) accept(now int64, o *fabric.Outgoing, j int, h *fabric.Header) error {
	switch {
	case pe.closed:
		return fabric.ErrClosed
	case pe.link == nil: // disconnected since Send looked
		return fabric.ErrUnknownPeer
	}
	port.FillHeader(h, o)
	return pe.link.accept(now, h, port.Patch(o, j), o.Body, o.Ticket)
}

// flush has what was accepted transmitted. mu is held.
//
// While the handler is called about this peer the caller is probably the
// handler itself, which answers: it transmits, as a round trip is shorter by the
// wake-up of a goroutine. Any other caller has more to do, such as a raft loop
// with further peers and a log to write, and what it does next often brings
// more frames for the same datagram: the pump transmits meanwhile. (With
// transmission by the caller a raft group of five with one proposal under way
// took a sixth more CPU for each commit, and a third longer at the 99th
// percentile.)
func (pe *peer) flush(now int64) {
	if pe.flushing || pe.queued {
		return
	}
	if l := pe.link; l.corked(now) && !(l.rowPending() && now >= l.rowAt) {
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

// transmit sends what is due, in at most rounds batches; the pump gets the
// rest. mu is held, and released meanwhile. Only the pump waits for the socket.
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
	if pe.link != nil {
		pe.port.pump.setDeadline(pe, pe.link.deadline(), pe.port.now())
	}
}

// sendBatch transmits one batch, and reports whether there was nothing more to do
// here.
func (pe *peer) sendBatch(wait bool) (done bool) {
	l := pe.link
	if l == nil {
		return true
	}
	isNew := !pe.batchBlocked
	if isNew {
		if pe.batch.fill(l, pe.port.now(), pe.port.info.gso); pe.batch.count == 0 {
			return true
		}
	}
	pe.batchBlocked = false
	pe.mu.Unlock()
	if isNew {
		pe.batch.encrypt()
	}
	n, err := pe.out.send(pe.batch.unsent(), pe.batch.seg, pe.batch.to, wait)
	pe.mu.Lock()
	pe.batch.sent += n
	switch {
	case err == errAgain && !wait:
		pe.batchBlocked = true
		pe.port.pump.queue(pe)
		return true
	case err == errTooBig && l == pe.link:
		if now := pe.port.now(); l.mtu.onTooBig(pe.batch.seg, now) {
			l.mtuFailedAt = now
		}
	}
	// All other errors are the network's: what did not leave counts as lost.
	return false
}

// resolve calls Resolve; no lock is held.
func (pe *peer) resolve(settled []fabric.Resolution) {
	if len(settled) > 0 {
		pe.port.handler.Resolve(settled)
	}
}

// notifyAsync starts a goroutine that tells the handler what it has to know, and
// settles tickets. It is for callers that must not be held up by a handler;
// what it does is rare. mu is held.
func (pe *peer) notifyAsync(ev *events) {
	if pe.closed {
		pe.port.deferToClose(ev.resolved)
		return
	}
	if len(ev.resolved) > 0 {
		settled := append([]fabric.Resolution(nil), ev.resolved...)
		pe.port.group.Go(func() { pe.port.handler.Resolve(settled) })
	}
	if !pe.delivering && (len(pe.retired) > 0 || pe.link != nil && pe.link.hasStateChange()) {
		pe.delivering = true
		pe.port.group.Go(func() { newDeliverer().run(pe) })
	}
}

// replace ends the session and begins another one, if l is not nil. mu is held.
func (pe *peer) replace(l *link, s *Session, why error, notifyPeer bool, ev *events) {
	now := pe.port.now()
	if old := pe.link; old != nil {
		old.close(now, why, notifyPeer, ev)
		if notifyPeer {
			pe.transmit(1, false)
		}
		pe.retire(old)
	}
	pe.link, pe.batchBlocked = l, false
	if l == nil {
		return
	}
	if pe.sequences.incarnation != s.PeerIncarnation {
		pe.sequences, pe.lastRow = sequenceState{incarnation: s.PeerIncarnation}, fabric.Row{}
	}
	pe.newestIncarnation = s.PeerIncarnation
	for i, n := range pe.sequences.send {
		l.out[i].resume(n)
	}
	l.lastRow = pe.lastRow
	l.continueStats(&pe.past)
	if len(pe.retired) == 0 {
		pe.restoreRecvSequences(l)
	}
	l.creditWithheld = len(pe.retired) == maxRetiredLinks
	if len(pe.row) > 0 {
		l.setRow(now, pe.row, true)
	}
	l.withheld = pe.withheld
	if pe.gateClosed {
		l.setGate(now, false, ev)
	}
	if pe.batch.buf == nil {
		pe.batch.buf = make([]byte, maxBatch)
	}
}

// retire puts a link that has ended behind those that are still handed over.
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
	if len(pe.retired) < maxRetiredLinks {
		pe.retired = append(pe.retired, old)
	} // else the peer had no credit in it: nothing has come
}

// saveRecvSequences keeps the numbering of a link from which nothing comes any more.
func (pe *peer) saveRecvSequences(old *link) {
	if old.cfg.incarnation != pe.sequences.incarnation {
		return
	}
	for i := range old.in {
		pe.sequences.recv[i] = old.in[i].link
	}
}

// passSequences has the session after f go on where that has ended, whatever incarnation
// the newest session is of.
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
	if l := pe.link; l != nil && l.creditWithheld {
		l.creditWithheld, l.windowAt = false, now
	}
}

// restoreRecvSequences continues the numbering: nothing is handed over before l any more.
func (pe *peer) restoreRecvSequences(l *link) {
	if l.cfg.incarnation != pe.sequences.incarnation {
		return
	}
	for i, n := range pe.sequences.recv {
		l.in[i].link = max(n, firstLinkSeq)
	}
}

// nextEvents ends one call of the handler and collects what to tell it now. Without
// any, the peer is no longer busy. mu is held.
func (pe *peer) nextEvents(now int64, ev *events) (more bool) {
	for len(pe.retired) > 0 {
		f := pe.retired[0]
		f.release(now)
		if f.collect(now, ev); len(ev.list) > 0 {
			return true
		}
		pe.retired = pe.retired[1:]
		pe.passSequences(f, now)
	}
	if pe.link != nil {
		pe.link.release(now)
		pe.link.collect(now, ev)
	}
	pe.delivering = len(ev.list) > 0
	return pe.delivering
}

// tick runs the link's timers and returns when they have to run again. mu is
// held.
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
	if pe.link == nil {
		return farFuture
	}
	return pe.link.deadline()
}
