package health

import "time"

// MaxApplyDelay is how long a committed entry may remain unapplied before its member is a poor choice for
// the next leader. It is twice the duration above which etcd logs a request as slow.
const MaxApplyDelay = 200 * time.Millisecond

// An applyWatch detects that entries are applied too late. It follows one committed entry at a time.
type applyWatch struct {
	index uint64        // the entry that is being followed
	wait  time.Duration // for how long that entry has been committed
	// overdue is set if that entry has waited too long, and backlog is set if the previous one had and
	// further entries were waiting.
	overdue bool
	backlog bool
}

func (w *applyWatch) observe(c *runClock, committed, applied uint64, limit time.Duration) {
	if applied < w.index {
		w.wait += c.step
	} else {
		w.backlog = w.overdue && applied < committed
		w.index = committed
		w.wait = 0
	}
	w.overdue = w.wait > limit
}

// stalled reports whether entries are late. A member with a backlog remains stalled until it applies an
// entry in time.
func (w *applyWatch) stalled() bool { return w.overdue || w.backlog }

// maxCatchUp bounds how long a member that catches up after a defragmentation is still said to be
// defragmenting. It grows with the election timeout.
const maxCatchUp = 3 * time.Second

// A defragWatch extends a defragmentation until the member has applied what was committed meanwhile.
type defragWatch struct {
	active    bool
	committed uint64
	until     time.Duration
}

func (w *defragWatch) observe(now time.Duration, running bool, committed, applied uint64, limit time.Duration) {
	if running {
		*w = defragWatch{active: true, committed: committed, until: now + limit}
	} else if applied >= w.committed || now >= w.until {
		w.active = false
	}
}
