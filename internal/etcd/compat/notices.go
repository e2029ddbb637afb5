package compat

import (
	"time"

	"github.com/raftdv/dv/internal/network"
)

// A notice is an empty request, which is sent once and accepted only over a fabric.
const (
	// removedNotice tells a member of its removal. It can miss that commit, because its peers then close their
	// links, and normally learns of it from the response to its next dial. If no new connection is possible,
	// it would keep running without the notice, and its clients would lose their leases.
	removedNotice = network.Path + "/removed"
	// stoppedNotice tells a member that the sender has stopped rafthttp for it. The member's rafthttp would
	// otherwise keep writing messages to the closed streams for seconds.
	stoppedNotice = network.Path + "/stopped"
)

const (
	// removalTimeout limits how long removedNotice delays RemovePeer.
	removalTimeout = 50 * time.Millisecond
	// removalMemory is how long removedNotice is valid. It exceeds etcd's longest dial timeout.
	removalMemory = time.Minute
)

// Notified handles a request of the peer if it is a notice, and reports whether it was.
func (l *link) Notified(path string) bool {
	switch path {
	case removedNotice:
		// The member stops only when a dial fails, so that it has as much time to answer its clients as usual.
		if l.reportedRemoval.Every(time.Now(), logInterval) {
			l.fb.lg.Warn("peer reports that this member has been removed", l.fb.idField(), l.idField())
		}
	case stoppedNotice:
		l.discardStreams()
	default:
		return false
	}
	return true
}
