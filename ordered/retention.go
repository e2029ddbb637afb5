package ordered

import (
	"maps"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
)

const (
	// A history may grow to maxHistoryFactor times MaxHistory for returnGrace after a member has left, so
	// that a short pause costs no snapshot even at high rates. The same bound applies to the entries of a
	// durable group that wait for a snapshot.
	maxHistoryFactor = 4
	returnGrace      = 2 * time.Second

	// progressPerHistory is how often a member of a volatile group announces its progress while it delivers
	// MaxHistory bytes.
	progressPerHistory = 32
)

// retention is the part of a service that decides how much of the history is kept.
//
// The members of a volatile group announce from time to time how far they have delivered. No voter will
// ask for entries before its announced position, so the history is short while all keep up. A durable
// group does not do this, because a member that restarts falls back to what its disk knows as committed.
type retention struct {
	graceUntil time.Duration // returnGrace after the latest view that a member has left

	progress       map[fabric.MemberID]position // the latest announcement of each voter
	deliveredByAll position
	unannounced    footprint // of the entries that the local member has delivered since its announcement
}

// sendProgress announces how far the local member has delivered, if that is due.
func (s *service) sendProgress() {
	r := &s.retention
	isDue := s.cfg.mode == modeVolatile && r.unannounced.total > s.cfg.maxHistory/progressPerHistory
	if isDue && !s.state.joining && s.order(control{kind: kindProgress, at: s.state.last.at}) {
		r.unannounced = footprint{}
	}
}

// applyProgress records how far a member has delivered.
func (s *service) applyProgress(from fabric.MemberID, at position) {
	r := &s.retention
	voters := slices.Concat(s.view.Config.Voters, s.view.Config.Outgoing)
	maps.DeleteFunc(r.progress, func(id fabric.MemberID, _ position) bool { return !slices.Contains(voters, id) })
	r.progress[from] = at

	r.deliveredByAll = at
	for _, id := range voters {
		r.deliveredByAll = earliest(r.deliveredByAll, r.progress[id])
	}
}

// historyLimit returns how many bytes of entries the member keeps at most.
func (s *service) historyLimit() int64 {
	if s.now.Mono < s.retention.graceUntil {
		return maxHistoryFactor * s.cfg.maxHistory
	}
	return s.cfg.maxHistory
}

// trimHistory drops the oldest entries.
func (s *service) trimHistory() {
	if s.log != nil {
		s.log.trim(s.historyLimit())
		return
	}

	s.files.release(s.history.trim(0, s.retention.deliveredByAll)...)
	s.files.release(s.history.trim(s.historyLimit(), s.history.last().version.at)...)
}
