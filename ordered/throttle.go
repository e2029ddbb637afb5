package ordered

import "slices"

// While a member has no space for more events, it admits frames in proportion to the events that its
// application receives. Its rows therefore show progress for exactly as long as the application makes
// progress, and the senders' windows advance at the application's pace.
const (
	// eventCost is what an event or frame counts in addition to the size of its body. A queue that is
	// full by either of its limits then has a similar total cost.
	eventCost = maxEventBytes / defaultMaxEvents

	// Each received event allows 1/peerShare of its cost in the frames of peers, and 1/ownShare in the
	// local member's messages. The sum is below 1, so the queue shrinks.
	peerShare = 2
	ownShare  = 4
)

func cost(body []byte) int64 { return eventCost + int64(len(body)) }

// An allowance is the cost that may be admitted although the queue is full. Any positive allowance
// admits one frame, however large, and may then become negative.
type allowance int64

func (a allowance) admits() bool { return a > 0 }

func (a *allowance) spend(body []byte) { *a -= allowance(cost(body)) }

// earn adds the cost of received events. If forgive is true, it first limits the debt to that of a frame
// without a body.
func (a *allowance) earn(cost int64, forgive bool) {
	if forgive {
		*a = max(*a, -eventCost)
	}
	*a += allowance(cost)
}

// holdsBack reports whether frames are waiting for space in the event queue.
func (c *core) holdsBack() bool { return c.full && len(c.reorder) > 0 && !c.barrier.Wedged() }

// offerInTurn offers queued frames as far as the allowance goes, one of each sender at a time. A
// sender would otherwise find that its next frame is never admitted, and suspect the local member.
func (c *core) offerInTurn() (progressed bool) {
	for waiting := 0; c.allowance.admits() && waiting < len(c.reorder); {
		c.turn = (c.turn + 1) % len(c.reorder)
		q := &c.reorder[c.turn]
		if len(q.messages) == 0 || c.offerQueue(q, 1) == 0 {
			waiting++
			continue
		}

		c.allowance.spend(q.messages[0].body)
		q.remove(1)
		waiting = 0
		progressed = true
	}
	return progressed
}

// throttle turns the cost of the events that the application has just received into allowances.
func (s *service) throttle(received int64) {
	if !s.endpoint.core.full {
		s.allowance = 0
		return
	}
	if received == 0 || s.isStopped() {
		return
	}

	// Many small events must be received to pay for one large frame, and the member could be excluded
	// meanwhile. Sizes therefore count only if the waiting events take much memory.
	waiting := int64(s.queue.all.bytes) + s.backlog.bytes
	if s.log != nil {
		waiting += s.history.between(s.log.released, s.log.committed).memory
	}
	forgive := waiting < maxEventBytes

	s.allowance.earn(received/ownShare, forgive)
	s.endpoint.core.allowance.earn(received/peerShare, forgive)
	s.endpoint.core.advance()
}

// noteDownloaded records the arrival of a part of an archive. It counts like received events, and lets the
// backlog grow by as much. Transfers yield to other traffic, so senders that saturate the links would
// otherwise keep the joiner waiting and its backlog growing.
func (s *service) noteDownloaded(bytes int64) {
	s.downloaded += bytes
	s.backlog.allowance += bytes
	if bytes > 0 {
		s.downloadedAt = s.now.Mono
	}
}

// downloadPauses is the fraction of StallAfter for which a pause in a download may hold the group up.
const downloadPauses = 4

// isDownloading reports whether an archive is arriving. A download that has paused, for example for a
// sync, earns no allowance, and the member would be excluded if it kept holding frames back.
func (s *service) isDownloading() bool {
	isUnfinished := func(t *download) bool { return t.isArchive() && !t.finished() }
	isRecent := s.now.Mono-s.downloadedAt < s.endpoint.cfg.StallAfter/downloadPauses
	return isRecent && slices.ContainsFunc(s.downloads, isUnfinished)
}

// checkSpace returns ErrWindowFull if the application has no space for a message of its own member.
func (s *service) checkSpace() error {
	if s.endpoint.core.full && !s.allowance.admits() {
		return errQueueFull
	}
	return nil
}
