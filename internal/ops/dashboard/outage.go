package dashboard

import (
	"time"

	"github.com/raftdv/dv/internal/ops/survey"
)

// maxDisagreement is by how many milliseconds two members' measurements of the same outage may differ.
const maxDisagreement = 500

// An outage is a sequence of polling rounds without a leader. Times are in milliseconds.
type outage struct {
	// first and last are the rounds that have seen members without a leader. They are zero if there are none.
	first, last int64
	// silent is set if some round has had no answers.
	silent bool
	// The outage lies between from and to, which is zero while it lasts.
	from, to int64
}

// trackOutage takes the current assessment, which held at the given time.
func (m *Model) trackOutage(at time.Time) {
	if m.current.Leader != 0 {
		// The leader may have been elected while the round was in progress.
		m.endOutage(at.Add(PollInterval))
		return
	}

	now := at.UnixMilli()
	if !m.inOutage() {
		m.outages = keepLast(append(m.outages, outage{from: now}), maxElections)
	}
	o := &m.outages[len(m.outages)-1]
	if m.current.Verdict == survey.Unknown {
		o.silent = true
		return
	}

	if o.first == 0 {
		o.first = now
	}
	o.last = now
}

func (m *Model) inOutage() bool { return len(m.outages) > 0 && m.outages[len(m.outages)-1].to == 0 }

func (m *Model) endOutage(at time.Time) {
	if m.inOutage() {
		m.outages[len(m.outages)-1].to = at.UnixMilli()
	}
}

// addOutage adds to an election what the dashboard has seen of the outage that it ended, if there was one.
func (m *Model) addOutage(e *Election) {
	// The old leader's account matters only if the others have missed a part of the outage.
	if e.Transfer || e.Outage < e.Detection+e.Duration+maxDisagreement {
		e.Outage = 0
	}

	for _, o := range m.outages {
		if e.At < o.from || (o.to != 0 && e.At > o.to) {
			continue
		}

		e.LowerBound = e.LowerBound || o.silent
		if seen := float64(min(e.At, o.last) - o.first); seen > e.Detection+e.Duration {
			e.Outage = max(e.Outage, seen)
		}
	}
}
