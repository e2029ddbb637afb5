package ordered

import (
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// While a member has no space for more events, it admits frames in proportion to the events that its
// application receives. Its rows therefore show progress for exactly as long as the application makes
// progress, and the senders' windows advance at the application's pace.
const (
	// Each received event allows 1/peerShare of its cost in the frames of peers, and 1/ownShare in the
	// local member's messages. The sum is below 1, so the queue shrinks.
	peerShare = 2
	ownShare  = 4
)

// noticesPerStall is how often a member that holds frames back tells the others so, per StallAfter.
const noticesPerStall = 2

// A throttle slows the group down to the pace of the local application, and gets a member excluded whose
// application has stopped receiving.
type throttle struct {
	*local
	router  *router
	backlog *backlog
	log     *durableLog // nil unless the group is durable

	queue      queueStatus
	downloaded int64              // bytes of an archive that have arrived since the last call of setQueue
	allowance  endpoint.Allowance // what the application may send although its queue is full
	// receivedAt is the last time at which the application took an event, had none to take, or was
	// running a callback. blocking means that it has stopped receiving and that a producer is waiting.
	receivedAt time.Duration
	blocking   bool
	probeAt    time.Duration // earliest time for the next kindProbe
	noticeAt   time.Duration // earliest time for the next notice that frames are held back
}

// setQueue records the status of the application's event queue.
func (t *throttle) setQueue(q queueStatus) {
	idle := q.all.events == 0 && !q.inAnswer
	receiving := q.received != t.queue.received || idle || q.inCallback
	if receiving {
		t.receivedAt = t.now.Mono
		t.blocking = false
	}

	received := q.received - t.queue.received + t.downloaded
	t.downloaded = 0
	t.queue = q
	t.applyBackpressure()
	t.earn(received)
}

// applyBackpressure throttles the endpoint while there is no space for more frames. The other members
// exclude the local one if its application then receives nothing.
func (t *throttle) applyBackpressure() {
	full := t.queue.all.full
	switch {
	case t.view != nil && t.backlog.active():
		// The backlog extends the queue, unless the application has stopped receiving.
		stoppedReceiving := t.queue.all.full && t.now.Mono-t.receivedAt > t.cfg.timeout
		full = t.backlog.isFull() || stoppedReceiving
	case t.log != nil && t.queue.inCallback:
		full = false // The log extends the queue while the application takes a snapshot.
	case t.log != nil:
		full = full || t.log.canRelease()
	}
	if t.isStopped() {
		full = true
	}

	if full != t.endpoint.Full() {
		t.endpoint.SetFull(t.now, full)
	}
}

// isStopped reports whether the member must admit no frames at all, however many events its application
// receives.
func (t *throttle) isStopped() bool {
	isLogOverfull := t.log != nil && t.log.isOverfull()
	return t.blocking || t.backlog.isDiskBehind() || isLogOverfull
}

// earn turns the cost of the events that the application has just received into allowances.
func (t *throttle) earn(received int64) {
	if !t.endpoint.Full() {
		t.allowance = 0
		return
	}
	if received == 0 || t.isStopped() {
		return
	}

	// Many small events must be received to pay for one large frame, and the member could be excluded
	// meanwhile. Sizes therefore count only if the waiting events take much memory.
	waiting := int64(t.queue.all.bytes) + t.backlog.bytes
	if t.log != nil {
		waiting += t.log.history.between(t.log.released, t.log.committed).memory
	}
	forgive := waiting < maxEventBytes

	t.allowance.Earn(received/ownShare, forgive)
	t.endpoint.Allow(received/peerShare, forgive)
}

// noteDownloaded records the arrival of a part of an archive. It counts like received events, and lets the
// backlog grow by as much. Transfers yield to other traffic, so senders that saturate the links would
// otherwise keep the joiner waiting and its backlog growing.
func (t *throttle) noteDownloaded(bytes int64) {
	t.downloaded += bytes
	t.backlog.allowance += bytes
}

// checkSpace returns ErrBusy if the application has no space for a message of its own member.
func (t *throttle) checkSpace() error {
	if t.endpoint.Full() && !t.allowance.Admits() {
		return endpoint.ErrQueueFull
	}
	return nil
}

// countSent counts a message that the local member has sent. The body of a large message is nil.
func (t *throttle) countSent(body []byte) {
	if t.endpoint.Full() {
		t.allowance.Spend(body)
	}
}

// sendNotices tells the other members that the local one has been holding frames back for a while. They would otherwise
// blame its links when a safe message waits for those frames, and exclude it. A notice is a report without a position.
func (t *throttle) sendNotices() {
	holdsBack := t.view != nil && t.endpoint.HoldsBack()
	if holdsBack && t.now.Mono < t.noticeAt {
		return
	}

	t.noticeAt = t.now.Mono + t.endpoint.Config().StallAfter/noticesPerStall
	if !holdsBack {
		return
	}

	for _, m := range t.view.Members {
		if m != t.self {
			t.router.route(&packet{to: m.Member, kind: packetReport, sender: t.self, receivers: []viewchange.Instance{m}})
		}
	}
}

// receiveNotice processes a packet of sendNotices.
func (t *throttle) receiveNotice(p *packet) {
	if t.view != nil && slices.Contains(t.view.Members, p.sender) {
		t.endpoint.HeldBackBy(t.now, p.sender.Member)
	}
}

// probe tells members that the local one is waiting for their applications.
func (t *throttle) probe(members ...fabric.MemberID) {
	if t.now.Mono < t.probeAt {
		return
	}

	sent := t.order(control{kind: kindProbe, receivers: members})
	if sent {
		t.probeAt = t.now.Mono + t.endpoint.Config().StallAfter
	}
}

// applyProbe makes a member that has stopped receiving refuse further ordered messages, including
// the next probe. It is then excluded like any member that blocks the order.
func (t *throttle) applyProbe(c *control) {
	if slices.Contains(c.receivers, t.self.Member) && t.now.Mono-t.receivedAt >= t.endpoint.Config().StallAfter {
		t.blocking = true
	}
}
