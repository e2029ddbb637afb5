package minority

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// The two ways to violate invariant V3 of package endpoint.
var (
	ErrWaited = errors.New("V3: delivery has paused for too long")
	ErrViews  = errors.New("V3: the view changes too often")
)

// Progress checks invariant V3 in a simulation in which a healthy member sends all the time.
type Progress struct {
	maxWait  time.Duration
	window   time.Duration // the time in which maxViews are allowed
	maxViews int

	deliveredAt map[fabric.MemberID]time.Duration
	began       time.Duration
	view        uint64          // the number of the latest view
	installedAt []time.Duration // of the views within window
	restartedAt []time.Duration // of the members within window

	// LongestWait and MostViews are the highest values that Check has compared with the bounds.
	LongestWait time.Duration
	MostViews   int
}

// NewProgress returns a checker for a group with the given number of faulty members. It begins at the time now.
func NewProgress(now, stallAfter time.Duration, faulty int) *Progress {
	return &Progress{
		maxWait:     time.Duration(faulty) * endpoint.MaxWaitStalls * stallAfter,
		window:      60 * stallAfter,
		maxViews:    faulty * endpoint.MaxViewsPerMinute,
		deliveredAt: map[fabric.MemberID]time.Duration{},
		began:       now,
	}
}

// Delivered records that a member has delivered a message.
func (p *Progress) Delivered(now time.Duration, id fabric.MemberID) {
	p.deliveredAt[id] = now
}

// Installed records that a member is in the view with the given number.
func (p *Progress) Installed(now time.Duration, view uint64) {
	for ; p.view != 0 && p.view < view; p.view++ {
		p.installedAt = append(p.installedAt, now)
	}
	p.view = max(p.view, view)
}

// Restarted records that a member has restarted.
func (p *Progress) Restarted(now time.Duration) {
	p.restartedAt = append(p.restartedAt, now)
}

// Check returns an error if the views have changed too often, or if fewer than quorum of the given members
// have delivered a message recently enough.
func (p *Progress) Check(now time.Duration, members []fabric.MemberID, quorum int) error {
	isOld := func(at time.Duration) bool { return at <= now-p.window }
	p.installedAt = slices.DeleteFunc(p.installedAt, isOld)
	p.restartedAt = slices.DeleteFunc(p.restartedAt, isOld)

	views := len(p.installedAt) - 2*len(p.restartedAt)
	p.MostViews = max(p.MostViews, views)
	if views > p.maxViews {
		return fmt.Errorf("%w: %d views within %v", ErrViews, len(p.installedAt), min(p.window, now-p.began))
	}

	waits := map[fabric.MemberID]time.Duration{}
	for _, id := range members {
		waits[id] = now - max(p.deliveredAt[id], p.began)
	}
	wait := slices.Sorted(maps.Values(waits))[quorum-1]

	p.LongestWait = max(p.LongestWait, wait)
	if wait > p.maxWait {
		return fmt.Errorf("%w: the members have waited for %v", ErrWaited, waits)
	}
	return nil
}
