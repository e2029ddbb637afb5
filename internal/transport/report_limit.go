package transport

import (
	"maps"
	"time"

	"golang.org/x/time/rate"

	"github.com/raftdv/dv/fabric"
)

// A faulty member can change its row many times a second. Changes that concern one member are therefore
// reported in bursts of at most maxReportBurst, and then once in each reportInterval. The status and the
// metrics are not limited.
const (
	maxReportBurst = 16
	reportInterval = 10 * time.Second
)

// A reportLimit limits the events and log messages about each member. The zero value is ready for use.
type reportLimit struct {
	limiters map[fabric.MemberID]*rate.Limiter
}

// allow reports whether another change of a member may be reported now.
func (l *reportLimit) allow(id fabric.MemberID) bool {
	if l.limiters == nil {
		l.limiters = map[fabric.MemberID]*rate.Limiter{}
	}

	// A limiter that is full equals a new one, so removed members leave none behind.
	maps.DeleteFunc(l.limiters, func(_ fabric.MemberID, r *rate.Limiter) bool { return r.Tokens() >= maxReportBurst })
	if l.limiters[id] == nil {
		l.limiters[id] = rate.NewLimiter(rate.Every(reportInterval), maxReportBurst)
	}
	return l.limiters[id].Allow()
}
