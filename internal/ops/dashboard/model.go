package dashboard

import (
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/ops/survey"
	"github.com/raftdv/dv/raftdv/status"
)

// history is the length of the timeline. When any of the other limits is reached, the oldest entries are
// dropped.
const (
	history      = time.Hour
	maxSamples   = int(history / PollInterval)
	maxSpans     = 256 // per member
	maxElections = 50
	maxNotes     = 100
)

// A model holds the current state and the history of a cluster.
type model struct {
	began   time.Time
	current *survey.Assessment // without a verdict until the first update
	cluster string
	members map[fabric.MemberID]*memberHistory

	// lastLeader is the name of the most recent leader that was seen, and lastLeaderTerm is its term.
	lastLeader     string
	lastLeaderTerm uint64
	elections      []*Election // sorted by term
	notes          []*note     // oldest first
	samples        []sample
	sampledAt      time.Time
}

type memberHistory struct {
	spans  []span
	server string  // the kind of server that last answered
	writes *writes // its counters at sampledAt, or nil
	// skew is how far its clock was ahead of the dashboard's when it last answered.
	skew time.Duration
}

// A span records the role that a member had from a point in time until the next span.
type span struct {
	From int64  `json:"from"`
	Role string `json:"role"`
}

// Member roles. The page's scripts and style sheet use the same names.
const (
	roleLeader     = "leader"
	roleFollower   = "follower"
	roleLearner    = "learner"
	roleLeaderless = "leaderless" // responds, but does not follow the current leader
	roleRunning    = "running"    // runs, but does not say whom it follows
	roleDown       = "down"       // does not respond, and its peers receive nothing from it
	roleUnknown    = "unknown"    // does not respond, and too few peers have information about it
	roleAdded      = "added"      // was added to the cluster but has never started
)

func newModel(now time.Time) *model {
	return &model{began: now, current: new(survey.Assessment), members: make(map[fabric.MemberID]*memberHistory)}
}

// optionalID formats a member ID for the page, which expects the empty string for no member.
func optionalID(id fabric.MemberID) string {
	if id == 0 {
		return ""
	}
	return id.String()
}

// keepLast returns the last n elements of all.
func keepLast[T any](all []T, n int) []T {
	extra := max(0, len(all)-n)
	return slices.Delete(all, 0, extra)
}

// text prepares a member's message for the page.
func (m *model) text(s string) string { return survey.Clip(m.current.WithNames(s), survey.MaxText) }

// update takes the assessment of a polling round that began at the given time.
func (m *model) update(a *survey.Assessment, at time.Time) {
	// The history of a cluster that another one has replaced no longer applies.
	if a.Cluster != "" && a.Cluster != m.cluster {
		*m = *newModel(m.began)
		m.cluster = a.Cluster
	}

	before := m.current
	m.current = a
	m.updateMembers(before, at)
	m.updateElections(at)
	m.track(at)
	if at.Sub(m.sampledAt) >= PollInterval {
		m.addSample(at)
	}
}

func (m *model) updateMembers(before *survey.Assessment, at time.Time) {
	for _, x := range before.Members {
		if m.current.Member(x.Member) == nil {
			delete(m.members, x.Member)
			m.addInstantNote(survey.KindMember, at, x.Label()+" was removed from the cluster")
		}
	}

	for _, x := range m.current.Members {
		if m.members[x.Member] == nil {
			m.members[x.Member] = new(memberHistory)

			// The members of the first list are not news.
			if len(before.Members) > 0 {
				m.addInstantNote(survey.KindMember, at, x.Label()+" was added to the cluster")
			}
		}

		h := m.members[x.Member]
		if role := m.roleOf(x); len(h.spans) == 0 || h.spans[len(h.spans)-1].Role != role {
			h.spans = keepLast(append(h.spans, span{From: at.UnixMilli(), Role: role}), maxSpans)
		}
		if x.State != nil {
			h.server = "etcd-dv"
			h.skew = time.Duration(x.State.Skew * float64(time.Millisecond))
		} else if x.IsStock() {
			h.server = "stock etcd"
		}
	}
}

func (m *model) roleOf(x *survey.Member) string {
	leader, responds := x.Follows()
	switch {
	case x.Member == m.current.Leader:
		return roleLeader
	case responds && (leader == 0 || leader != m.current.Leader):
		return roleLeaderless
	case responds && x.Learner:
		return roleLearner
	case responds:
		return roleFollower
	case x.Running:
		return roleRunning
	case x.Name == "":
		// A member publishes its name when it first starts.
		return roleAdded
	case x.Cause == status.Unreachable:
		return roleDown
	}
	return roleUnknown
}

func (m *model) updateElections(at time.Time) {
	// A member may no longer have the events of its last election.
	a := m.current
	for _, x := range a.Members {
		if x.State != nil && x.State.Elections != nil && x.State.Elections.Last != nil {
			m.recordElection(summarizeElection(x.State.Elections.Last))
		}
	}
	if a.Leader == 0 || a.Term <= m.lastLeaderTerm {
		return
	}

	// Stock members report no elections, so infer one from the new term.
	leader := a.Name(a.Leader)
	if m.lastLeader != "" {
		m.recordElection(&Election{At: at.UnixMilli(), Term: a.Term, Leader: leader, Previous: m.lastLeader})
	}
	m.lastLeader = leader
	m.lastLeaderTerm = a.Term
}

// addSample records the writes of all members since the previous sample.
func (m *model) addSample(at time.Time) {
	s := sample{from: m.sampledAt, to: at}
	var hasData bool
	for _, x := range m.current.Members {
		h := m.members[x.Member]
		before := h.writes
		h.writes = parseWrites(x.Metrics)
		if before != nil && h.writes != nil {
			s.add(h.writes.since(*before), 1)
			hasData = true
		}
	}

	if hasData {
		m.samples = keepLast(append(m.samples, s), maxSamples)
	}
	m.sampledAt = at
}

// event processes an event from one member, and reports whether a poll would show a change. w tracks the
// elections that this member has seen.
func (m *model) event(w *electionTracker, e *status.Event) (changed bool) {
	// Most episodes of bypassing are too short for a poll to see them.
	if e.Bypass != nil {
		m.addEventNote(survey.KindOrder, e)
	}
	if e.Election == nil {
		return e.Link == nil
	}

	switch e.Election.Kind {
	case election.EventFalseSuspicion.String(), election.EventDisruptive.String(), election.EventGaveUp.String():
		m.addEventNote(kindSuspicion, e)
	}
	if a := w.observe(e); a != nil {
		a.At = m.localTime(e).UnixMilli()
		m.recordElection(a)
	}
	return e.Election.Kind == election.EventElected.String()
}

// localTime returns the time of an event on the dashboard's clock.
func (m *model) localTime(e *status.Event) time.Time {
	h := m.members[e.Member]
	if h == nil {
		return e.Time
	}
	return e.Time.Add(-h.skew)
}
