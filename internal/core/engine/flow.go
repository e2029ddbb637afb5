package engine

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/wire"
)

// reportEvery is the minimum interval between reports to raft that a peer is unreachable. One
// report is enough to make raft probe, and the last loss of a burst is always reported.
const reportEvery = 50 * time.Millisecond

// flow follows the raft messages that are sent as frames. It leaves out entries that are already in
// flight, queues the appends that a port cannot take yet, and reports lost messages to raft, which
// retransmits them.
type flow struct {
	*env
	byPeer perPeer[peerFlow]
	term   uint64 // the highest that raft has shown in a message, and that of the backlogs
}

type peerFlow struct {
	appends    appends
	backlog    backlog
	unreported bool          // a loss has not been reported to raft yet
	reportAt   time.Duration // earliest time for the next report
}

// lost records that the follower will reject whatever waits, and lets raft resend from any index. What the
// port holds still takes room there.
func (s *peerFlow) lost() {
	s.appends.lost()
	s.backlog.waiting = nil
}

// reset is like lost, if the port holds nothing that is worth waiting for.
func (s *peerFlow) reset() {
	s.appends.lost()
	s.backlog = backlog{}
}

// next returns the part of the append m that must be sent, or nil. See appends.next.
func (s *peerFlow) next(m *raftpb.Message, inOrder bool) *raftpb.Message {
	rest, restarts := s.appends.next(m, inOrder || s.backlog.busy())
	if restarts {
		s.backlog.waiting = nil
	}
	return rest
}

func (w *flow) removePeer(id fabric.MemberID) { w.byPeer.remove(id) }

// allowRepeats lets raft resend the entries that are in flight to p.
func (w *flow) allowRepeats(p *peer) { w.byPeer.of(p.id).appends.lost() }

// routeChanged records that whatever was in flight on the former route to p may be lost.
func (w *flow) routeChanged(p *peer) {
	s := w.byPeer.of(p.id)
	switch b := &s.backlog; {
	case !b.queued || !p.hasRoute():
		s.reset()
	case !w.isBulk(b.port):
		b.requeue(0)
	}
	w.wake(p)
}

// beginBatch decides which followers' appends are queued, before any of raft's messages msgs is dispatched. If it
// changed its mind within a batch, Engine.Next could overtake the frames that Send returns. It appends to dst the
// frames that must precede the batch.
func (w *flow) beginBatch(msgs []*raftpb.Message, dst []Frame) []Frame {
	for _, m := range msgs {
		if wire.ShowsTerm(m) && m.GetTerm() > w.term {
			// The appends of an earlier term would only delay the next leader's.
			w.term = m.GetTerm()
			for _, s := range w.byPeer.states {
				s.reset()
			}
		}

		// With ordered delivery, raft limits what is in flight, and ordered frames would overtake queued ones.
		if m.GetType() == raftpb.MsgApp && len(m.Entries) > 0 && !w.cfg.Ordered {
			w.weigh(m)
		}
	}

	for i, s := range w.byPeer.states {
		b := &s.backlog
		b.batchBytes = 0
		if b.queued && b.isDrained() {
			dst = w.stopQueueing(w.peers.get(w.byPeer.ids[i]), b, dst)
		}
	}
	return dst
}

// weigh begins to queue if the append m is large, or if much is on its way before it.
func (w *flow) weigh(m *raftpb.Message) {
	p := w.peers.get(addressee(m))
	if p == nil || !p.canSend() {
		return
	}

	b := &w.byPeer.of(p.id).backlog
	size := wire.EntriesSize(m)
	b.batchBytes += size
	if size >= bulkBytes || b.sentBytes+b.batchBytes >= backlogBytes {
		b.queued = true
		b.queuedEnd = endOf(m)
	}
}

// stopQueueing returns a follower's appends to its route and to raft's goroutine.
func (w *flow) stopQueueing(p *peer, b *backlog, dst []Frame) []Frame {
	b.requeue(0)
	for len(b.waiting) > 0 {
		dst = append(dst, Frame{})
		w.frameAppend(&dst[len(dst)-1], p, b.take(), p.route())
	}
	b.queued = false
	return dst
}

// preview returns the part of m that frame would send, or nil if there is none. It records nothing.
func (w *flow) preview(p *peer, m *raftpb.Message) *raftpb.Message {
	if m.GetType() != raftpb.MsgApp || !p.hasRoute() {
		return m
	}

	s := w.byPeer.of(p.id)
	scratch := s.appends
	rest, _ := scratch.next(m, s.backlog.busy())
	return rest
}

// trim returns what must be sent of a message that ordered delivery takes, or nil. inOrder is true if
// ordered delivery carries a large append to the follower.
func (w *flow) trim(p *peer, m *raftpb.Message, inOrder bool) *raftpb.Message {
	return w.byPeer.of(p.id).next(m, inOrder)
}

// frame fills in f, which must be zero, for the message m. needed is false if nothing needs to be
// sent now.
func (w *flow) frame(f *Frame, p *peer, m *raftpb.Message) (needed bool) {
	// Without a route an append may go over rafthttp, which does not say what is in flight.
	if m.GetType() != raftpb.MsgApp || !p.hasRoute() {
		w.fillFrame(f, p, m)
		return true
	}

	s := w.byPeer.of(p.id)
	m = s.next(m, false)
	switch {
	case m == nil:
		return false
	case s.backlog.queued:
		s.backlog.add(m)
		w.wakeIfReady(&s.backlog)
		return false
	}

	w.frameAppend(f, p, m, p.route())
	return true
}

// frameAppend fills in f for the append m, and records that it is in flight on port, which is the
// route or the bulk port.
func (w *flow) frameAppend(f *Frame, p *peer, m *raftpb.Message, port int) {
	w.fillFrame(f, p, m)
	if f.By == NoCarrier {
		return
	}
	if w.isBulk(port) {
		f.By = port
	}

	b := &w.byPeer.of(p.id).backlog
	b.port = port
	f.Ticket = b.record(m)
}

// wake makes Engine.Next look at the backlog of p, after its port may have changed.
func (w *flow) wake(p *peer) {
	if w.byPeer.of(p.id).backlog.queued {
		w.outbox.backlogs = true
	}
}

// wakeIfReady makes Engine.Next look at b if it can take an append from there.
func (w *flow) wakeIfReady(b *backlog) {
	if b.isReady() {
		w.outbox.backlogs = true
	}
}

// nextQueued returns the frame for a queued append for which the port has room, or nil if there is none.
func (w *flow) nextQueued() *Frame {
	var chosen *peer
	var least *backlog
	for _, p := range w.peers.all {
		b := &w.byPeer.of(p.id).backlog
		if !b.queued {
			continue
		}
		w.choosePort(p, b)

		// The followers take turns.
		if b.isReady() && (least == nil || b.sentBytes < least.sentBytes) {
			chosen = p
			least = b
		}
	}
	if chosen == nil {
		return nil
	}

	f := new(Frame)
	w.frameAppend(f, chosen, least.take(), least.port)
	return f
}

// choosePort moves a follower's queued appends to the port that suits them.
func (w *flow) choosePort(p *peer, b *backlog) {
	port := p.route()
	if w.prefersBulk(p) {
		port = w.cfg.BulkPort
	}

	// A port that works goes on sending what it holds, so on a slow link many copies would cost more than they gain.
	works := b.port == p.route() || (w.isBulk(b.port) && w.canUseBulk(p))
	stays := port == b.port || (works && b.sentBytes > backlogBytes)

	// A burst would keep the route that full until its end, so the route gets no more.
	b.draining = stays && port != b.port && w.isBulk(port)
	if stays {
		return
	}

	b.requeue(0)
	b.port = port
}

// isOnBulk reports whether the appends of b take the bulk port, so that losses on the route do not concern them.
func (w *flow) isOnBulk(b *backlog) bool { return b.queued && w.isBulk(b.port) }

// pause discards the appends for a peer to which nothing may be sent.
func (w *flow) pause(p *peer) { w.byPeer.of(p.id).reset() }

// toRaft records a message that is being passed to raft.
func (w *flow) toRaft(m *raftpb.Message) {
	if m.GetType() != raftpb.MsgAppResp || m.GetTerm() != w.term {
		return
	}
	p := w.peers.get(sender(m))
	if p == nil {
		return
	}

	s := w.byPeer.of(p.id)
	switch {
	case !m.GetReject():
		s.backlog.accept(m.GetIndex())
		w.wakeIfReady(&s.backlog)
	case m.GetIndex() > s.backlog.accepted && !s.backlog.rejecting:
		// Raft goes back. The follower also rejects the later appends that the port holds, which is no news.
		s.backlog.rejecting = true
		s.lost()
	}
}

// refused records that a port rejected a frame. See Engine.Refused.
func (w *flow) refused(p *peer, f *Frame, full bool) (known bool) {
	if w.isBulk(f.By) && !full {
		w.bulkLost(p)
		return true
	}

	s := w.byPeer.of(p.id)
	if b := &s.backlog; f.M.GetType() == raftpb.MsgApp {
		if i := b.indexOf(f.M); i >= 0 {
			b.requeue(i)
		}

		// The follower will reject a later append, and so reveal the gap. See beginBatch.
		if w.cfg.Ordered {
			b.waiting = nil
			b.queued = false
			s.appends.cut(f.M.GetIndex())
		}

		// The next ack makes room. An append without entries is not missed.
		if full && b.awaitsPort() {
			b.full = true
			return true
		}
	}

	// A proposal on the bulk port waits for room by itself.
	if w.isBulk(f.By) && f.M.GetType() == raftpb.MsgProp {
		return true
	}

	if w.isBulk(f.By) || !w.isOnBulk(&s.backlog) {
		s.lost()
	}
	w.reportLoss(p)
	return false
}

// bulkLost records that the bulk port has lost a frame for p. The appends are sent again on the route.
func (w *flow) bulkLost(p *peer) {
	p.bulk.lost(w.now)

	// This cannot be left to choosePort, because the bulk port may work again by then.
	if b := &w.byPeer.of(p.id).backlog; w.isOnBulk(b) {
		b.requeue(0)
	}
	w.wake(p)
}

// settled records the outcome of a frame whose ticket is 0 or one of wire.AppendTickets.
func (w *flow) settled(p *peer, ticket uint64, lost bool) {
	s := w.byPeer.of(p.id)
	if ticket != 0 {
		s.backlog.settle(ticket)
		w.wakeIfReady(&s.backlog)
	}

	// The frame may have been an append even if it has no ticket, unless the appends take another port.
	if lost && !w.isOnBulk(&s.backlog) {
		s.lost()
	}
}

// reportLoss reports p to raft as unreachable, at most once per reportEvery.
func (w *flow) reportLoss(p *peer) {
	w.byPeer.of(p.id).unreported = true
	w.flushReport(p)
}

// flushReport makes the pending report about p, if there is one and its time has come.
func (w *flow) flushReport(p *peer) {
	s := w.byPeer.of(p.id)
	if !s.unreported || w.now < s.reportAt {
		return
	}

	s.unreported = false
	s.reportAt = w.now + reportEvery
	w.out.Unreachable = append(w.out.Unreachable, p.id)
}

func (w *flow) deadline() time.Duration {
	due := never
	for _, s := range w.byPeer.states {
		if s.unreported {
			due = min(due, s.reportAt)
		}
	}
	return due
}

func (w *flow) advance() {
	for _, p := range w.peers.all {
		w.flushReport(p)
	}
}
