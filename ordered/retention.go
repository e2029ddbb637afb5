package ordered

import (
	"maps"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
)

const (
	// A history may grow to maxHistoryFactor times MaxHistory for returnGrace after a member has left, so
	// that a short pause costs no snapshot even at high rates.
	returnGrace = 2 * time.Second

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
	*local
	roster  *roster
	replica *replica

	graceUntil time.Duration // returnGrace after the latest view that a member has left

	progress       map[fabric.MemberID]position // the latest announcement of each voter
	deliveredByAll position
	unannounced    footprint // of the entries that the local member has delivered since its announcement
}

// countDelivered counts a message that the local member has delivered.
func (r *retention) countDelivered(e *event) { r.unannounced = r.unannounced.plus(e) }

// memberLeft starts the grace period for a member that has just left the view.
func (r *retention) memberLeft() { r.graceUntil = r.now.Mono + returnGrace }

// sendProgress announces how far the local member has delivered, if that is due.
func (r *retention) sendProgress() {
	isDue := r.cfg.mode == modeVolatile && r.unannounced.total > r.cfg.maxHistory/progressPerHistory
	if isDue && !r.roster.joining && r.order(control{kind: kindProgress, at: r.last.at}) {
		r.unannounced = footprint{}
	}
}

// applyProgress records how far a member has delivered.
func (r *retention) applyProgress(from fabric.MemberID, at position) {
	voters := slices.Concat(r.view.Config.Voters, r.view.Config.Outgoing)
	maps.DeleteFunc(r.progress, func(id fabric.MemberID, _ position) bool { return !slices.Contains(voters, id) })
	r.progress[from] = at

	r.deliveredByAll = at
	for _, id := range voters {
		r.deliveredByAll = earliest(r.deliveredByAll, r.progress[id])
	}
}

// historyLimit returns how many bytes of entries the member keeps at most.
func (r *retention) historyLimit() int64 {
	if r.now.Mono < r.graceUntil {
		return maxHistoryFactor * r.cfg.maxHistory
	}
	return r.cfg.maxHistory
}

// trimHistory drops the oldest entries.
func (r *retention) trimHistory() {
	if r.replica.log != nil {
		r.replica.log.trim(r.historyLimit())
		return
	}

	h := &r.replica.history
	r.files.release(h.trim(0, r.deliveredByAll)...)
	r.files.release(h.trim(r.historyLimit(), h.last().version.at)...)
}
