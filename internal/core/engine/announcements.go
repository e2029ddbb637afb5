package engine

import (
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// Unannounced is the range of entries that this member has committed early, and that no leader is known to have
// committed. If the leader alone survived, its state machine could lack them, so the member does not acknowledge
// them to its clients yet (invariant C7).
type Unannounced struct {
	After   uint64 // the highest index that a leader's raft is known to have committed
	Through uint64 // the highest index that this member has committed early
}

// Contains reports whether the entry with the given index is in the range.
func (u Unannounced) Contains(index uint64) bool { return u.After < index && index <= u.Through }

// committedEarly records that this member has committed the entries up to index by the offer of leader.
func (y *earlyCommit) committedEarly(leader *peer, index uint64) {
	y.unannounced.Through = index
	if y.answersEarlyWith(leader) {
		y.announced(index)
	} else if y.unannounced.Contains(index) {
		y.out.Unannounced = y.unannounced
	}
}

// announced records that a leader's raft has committed the entries up to index.
func (y *earlyCommit) announced(index uint64) {
	before := y.unannounced.After
	if index <= before {
		return
	}

	y.unannounced.After = index
	if before < y.unannounced.Through {
		y.out.Unannounced = y.unannounced
	}
}

// answersEarlyWith reports whether a follower may acknowledge its early commits, if one of this member and p leads
// the other. The leader must agree, because it is the leader's backups that could lack them.
func (y *earlyCommit) answersEarlyWith(p *peer) bool {
	return y.cfg.EarlyAnswers && p.features.EarlyAnswers
}

// readAnnouncement takes the commit index from the row of this member's leader.
func (y *earlyCommit) readAnnouncement() {
	if leader := y.peers.get(y.log.source.leader); leader != nil {
		y.announced(y.log.sectionOf(leader).Committed)
	}
}

// announcement returns the commit index for this member's row.
func (y *earlyCommit) announcement() uint64 {
	if !y.log.isLeader() {
		return 0
	}

	// y.commit does not serve, because raft may have ignored the early commit that raised it.
	return min(y.reported, y.log.disk.Index)
}

// Committed records that raft, as the leader, has committed the entries up to index. Raft announces that itself
// with its next Ready, so the call is optional. It spares the followers whose clients wait for these entries the
// rest of the present Ready's sync.
func (e *Engine) Committed(now endpoint.Instant, index uint64) {
	e.begin(now)
	y := e.early
	known := y.reported
	y.reported = max(y.reported, index)

	var told fabric.MemberID
	for _, entry := range y.inFlight {
		if entry.index > index {
			return
		}
		if entry.index <= known || entry.proposer == told {
			continue
		}

		// As with offers, a row on a saturated link would only wait behind the entries.
		p := y.peers.get(entry.proposer)
		if p != nil && readsPositions(p) && !y.answersEarlyWith(p) && p.reach.QueueDelay() < saturatedDelay {
			y.outbox.sendRow(p)
			told = p.id
		}
	}
}
