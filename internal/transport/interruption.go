package transport

import (
	"time"

	"github.com/raftdv/dv/internal/core/election"
)

// Interruption reports whether this member was nominated to replace the leader of the given term because that
// leader was silent or unable to receive, and returns when it last worked. ok is false if the leader has
// exited, stepped down or stalled, or has transferred its leadership.
func (t *Transport) Interruption(term uint64) (began time.Time, ok bool) {
	t.driver.lockForRequest()
	defer t.driver.mu.Unlock()

	i := &t.elections.interruption
	return i.began, i.term == term && i.unreachable && i.nominated
}

// An interruption describes the latest election that this member has seen begin.
type interruption struct {
	suspicion string // the reason for this member's latest suspicion

	term        uint64    // the term of the leader that is being replaced
	began       time.Time // when that leader last worked
	unreachable bool      // it was silent or deaf
	nominated   bool      // a majority has endorsed this member since
}

func (i *interruption) add(v *election.Event, now time.Time) {
	switch v.Kind {
	case election.EventSuspected:
		i.suspicion = v.Reason
	case election.EventStarted:
		i.term = v.Term
		i.began = now.Add(-v.Took)
		i.unreachable = i.suspicion == election.ReasonSilence || i.suspicion == election.ReasonDeaf
		i.nominated = false
	case election.EventNominated:
		i.nominated = true
	}
}
