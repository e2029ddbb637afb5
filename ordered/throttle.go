package ordered

import (
	"slices"

	"github.com/raftdv/dv/internal/order/endpoint"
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

// throttle turns the cost of the events that the application has just received into allowances.
func (s *service) throttle(received int64) {
	if !s.endpoint.Full() {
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

	s.allowance.Earn(received/ownShare, forgive)
	s.endpoint.Allow(received/peerShare, forgive)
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
	isRecent := s.now.Mono-s.downloadedAt < s.endpoint.Config().StallAfter/downloadPauses
	return isRecent && slices.ContainsFunc(s.downloads, isUnfinished)
}

// checkSpace returns ErrWindowFull if the application has no space for a message of its own member.
func (s *service) checkSpace() error {
	if s.endpoint.Full() && !s.allowance.Admits() {
		return endpoint.ErrQueueFull
	}
	return nil
}
