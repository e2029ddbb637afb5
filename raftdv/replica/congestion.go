package replica

import (
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv/status"
)

// The members' backlogs are compared whenever this share of the limit has been committed.
const comparisonShare = 8

// congestion estimates the other members' backlogs from their applied indexes. If the leader's is full, or those of so
// many voters that no majority remains, a command would wait until its outcome is unknown.
type congestion struct {
	// marks are recent points of this member's log, oldest first, with at least a share of the limit between them.
	marks []mark
	since time.Time // from when too many members were behind, or zero
}

// A mark is a committed index, and backlog.total there.
type mark struct {
	index uint64
	total int64
}

// indexBefore estimates the index after which the entries up to end have the given size. It returns 0 if the marks do
// not reach that far back.
func (c *congestion) indexBefore(end mark, bytes int64) uint64 {
	total := end.total - bytes
	for _, m := range slices.Backward(c.marks) {
		if m.total <= total {
			share := float64(total-m.total) / float64(end.total-m.total)
			return m.index + uint64(share*float64(end.index-m.index))
		}
		end = m
	}
	return 0
}

// compareBacklogs updates admission.congested. The watchdog calls it.
func (r *Replica[R]) compareBacklogs(now time.Time) {
	c := &r.watchdog.congestion
	end := mark{index: r.backlog.committed.Load(), total: r.backlog.total.Load()}
	if len(c.marks) == 0 || end.total-c.marks[len(c.marks)-1].total >= r.backlog.limit/comparisonShare {
		c.marks = append(c.marks[max(len(c.marks)-comparisonShare, 0):], end)
	} else if c.since.IsZero() {
		return
	}

	health := r.State().Health
	isBeyond := func(share int64) bool {
		return blocksCommits(health, r.cfg.ID, r.Leader(), c.indexBefore(end, r.backlog.limit/share))
	}

	// A report is a little old, so only a lasting lag counts. A full member takes nothing until half is left, and one
	// that has been behind once gets no such time to fill up again.
	switch {
	case !isBeyond(8):
		c.since = time.Time{}
		r.admission.congested.Store(false)
	case !isBeyond(4):
		r.admission.congested.Store(false)
	case !isBeyond(2):
	case c.since.IsZero():
		c.since = now
	case now.Sub(c.since) >= r.cfg.electionTimeout():
		r.admission.congested.Store(true)
	}
}

// blocksCommits reports whether the members other than self that have applied less than index include the leader, or
// leave no majority.
func blocksCommits(h *status.Health, self, leader fabric.MemberID, index uint64) bool {
	var voters, working, behind int
	for _, m := range h.Members {
		if m.Learner {
			continue
		}

		voters++
		switch {
		case !m.Replicates():
		case m.Member == self || m.Unmeasured || m.Applied >= index:
			working++
		case m.Member == leader:
			return true
		default:
			behind++
		}
	}
	return behind > 0 && working <= voters/2
}
