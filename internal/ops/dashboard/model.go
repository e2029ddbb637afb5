package dashboard

import (
	"cmp"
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
	history          = time.Hour
	maxSamples       = int(history / PollInterval)
	maxSpans         = 256 // per member
	maxElections     = 50
	maxNotes         = 100
	maxFormerMembers = 32
)

// A Model holds the current state and the history of a cluster. Its times are those of the wall clock, which also
// advances while the machine sleeps. It is not safe for concurrent use.
type Model struct {
	began   time.Time
	current *survey.Assessment // without a verdict until the first update
	// observedAt is the time at which current held.
	observedAt time.Time

	cluster string
	members map[fabric.MemberID]*memberHistory
	former  []formerMember // oldest first

	// lastLeader is the name of the most recent leader that was seen, and lastLeaderTerm is its term.
	lastLeader     string
	lastLeaderTerm uint64
	elections      []*Election // sorted by term
	outages        []outage    // oldest first, like notes and samples
	notes          []*note
	samples        []sample
	sampledAt      time.Time
}

type memberHistory struct {
	spans  []span
	server string // the kind of server that last answered
	// writes holds its counters as of the sample that ended at countedAt, or nil.
	writes    *writes
	countedAt time.Time
	// skew is how far its clock was ahead of the dashboard's when it last answered.
	skew time.Duration
	// process is the one that last answered while the leader of Model.lastLeaderTerm was seen.
	process survey.Process
	// endpoint is where it last answered.
	endpoint string
}

// A formerMember is a member that has been removed.
type formerMember struct {
	id       fabric.MemberID
	name     string
	endpoint string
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
	roleUnobserved = "unobserved" // the dashboard has not asked, as while its machine slept
)

// NewModel returns a Model that has seen nothing yet.
func NewModel(now time.Time) *Model {
	return &Model{began: now, current: new(survey.Assessment), members: make(map[fabric.MemberID]*memberHistory)}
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
func (m *Model) text(s string) string {
	s = m.current.WithNames(s)
	for _, x := range m.former {
		s = survey.WithName(s, x.id, x.name)
	}
	return survey.Clip(s, survey.MaxText)
}

// isRecent reports whether something that held at the given time counts as holding now.
func isRecent(at, now time.Time) bool { return now.Round(0).Sub(at.Round(0)).Abs() <= maxAge }

// Update takes the assessment of a polling round that has just ended. It may ignore the assessment, and then
// reports that the members should be asked again soon.
func (m *Model) Update(a *survey.Assessment, now time.Time) (again bool) {
	// This process has not run during a part of the round, so the members may only seem to have been silent.
	at := a.Asked()
	if !isRecent(at, now) {
		return true
	}
	if now.Sub(m.observedAt) < maxHold && a.MayShowHalfAChange(m.current) {
		return true
	}

	m.noteGap(at)
	if m.isReplacedBy(a) {
		*m = *NewModel(at)
		m.addInstantNote(survey.KindCluster, at, "another cluster has taken the place of the one that was shown")
	}

	before := m.current
	m.current = a
	m.cluster = cmp.Or(a.Cluster, m.cluster)
	m.observedAt = at
	if a.Verdict == survey.Unknown {
		m.observedAt = now // The silence has lasted throughout the round.
	}

	m.updateMembers(before, at)
	m.updateElections(at)
	m.markTransfers()
	m.trackOutage(at)
	m.track(at)
	if at.Sub(m.sampledAt) >= PollInterval {
		m.addSample(at)
	}
	return false
}

// unobservedSince returns when the next round was due, if the current assessment no longer holds at the given time.
func (m *Model) unobservedSince(now time.Time) (_ time.Time, ok bool) {
	if m.observedAt.IsZero() || isRecent(m.observedAt, now) {
		return time.Time{}, false
	}
	return m.observedAt.Add(PollInterval), true
}

// noteGap records that nothing was observed before a round that began at the given time, if that is so.
func (m *Model) noteGap(until time.Time) {
	from, ok := m.unobservedSince(until)
	if !ok {
		return
	}

	for _, h := range m.members {
		h.enter(roleUnobserved, from)
		h.writes = nil
	}
	m.endOutage(from)
	m.addNote(&note{Kind: kindGap, Text: gapText, From: from.UnixMilli(), To: until.UnixMilli()})
}

// isReplacedBy reports whether a describes another cluster than the model does. One that is created anew with the
// same flags has the same IDs, but uses the terms again, which a leader that has merely restarted cannot do.
func (m *Model) isReplacedBy(a *survey.Assessment) bool {
	if a.Cluster != "" && m.cluster != "" && a.Cluster != m.cluster {
		return true
	}

	h := m.members[a.Leader]
	return h != nil && a.Term <= m.lastLeaderTerm && a.Member(a.Leader).Process().Differs(h.process)
}

func (h *memberHistory) enter(role string, at time.Time) {
	if len(h.spans) == 0 || h.spans[len(h.spans)-1].Role != role {
		h.spans = keepLast(append(h.spans, span{From: at.UnixMilli(), Role: role}), maxSpans)
	}
}

func (m *Model) updateMembers(before *survey.Assessment, at time.Time) {
	for _, x := range before.Members {
		if m.current.Member(x.Member) == nil {
			former := formerMember{id: x.Member, name: x.Label(), endpoint: m.members[x.Member].endpoint}
			m.former = keepLast(append(m.former, former), maxFormerMembers)
			delete(m.members, x.Member)
			m.addInstantNote(survey.KindMember, at, x.Label()+" was removed from the cluster")
		}
	}

	for _, x := range m.current.Members {
		// The members of the first list are not news.
		if len(before.Members) > 0 {
			m.noteChange(before.Member(x.Member), x, at)
		}
		if m.members[x.Member] == nil {
			m.members[x.Member] = new(memberHistory)
		}

		h := m.members[x.Member]
		h.enter(m.roleOf(x), at)
		h.endpoint = cmp.Or(x.Endpoint, h.endpoint)
		if x.State != nil {
			h.server = "etcd-dv"
			if x.State.Health.Node {
				h.server = "raftdv.Node"
			}
			h.skew = time.Duration(x.State.Skew * float64(time.Millisecond))
		} else if x.IsStock() {
			h.server = "stock etcd"
		}
	}
}

// noteChange records that a member was added or promoted. before is nil if it was no member.
func (m *Model) noteChange(before, x *survey.Member, at time.Time) {
	switch {
	case before == nil && x.Learner:
		m.addInstantNote(survey.KindMember, at, x.Label()+" was added to the cluster as a learner")
	case before == nil:
		m.addInstantNote(survey.KindMember, at, x.Label()+" was added to the cluster")
	case before.Learner && !x.Learner:
		m.addInstantNote(survey.KindMember, at, x.Label()+" was promoted to a voter")
	}

	// A member publishes its name when it first starts.
	if before != nil && before.Name == "" && x.Name != "" {
		for _, n := range m.notes {
			n.Text = m.text(n.Text)
			n.Became = m.text(n.Became)
			n.problem.Title = m.text(n.problem.Title)
			n.worst.Title = m.text(n.worst.Title)
		}
	}
}

func (m *Model) roleOf(x *survey.Member) string {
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
	case m.current.IsUnstarted(x):
		return roleAdded
	case x.Cause == status.Unreachable:
		return roleDown
	}
	return roleUnknown
}

func (m *Model) updateElections(at time.Time) {
	// A member may no longer have the events of its last election.
	a := m.current
	for _, x := range a.Members {
		if x.State != nil && x.State.Elections != nil && x.State.Elections.Last != nil {
			m.recordElection(summarizeElection(x.State.Elections.Last))
		}
	}
	if a.Leader == 0 || a.Term < m.lastLeaderTerm {
		return
	}

	for _, x := range a.Members {
		if p := x.Process(); p != (survey.Process{}) {
			m.members[x.Member].process = p
		}
	}
	if a.Term == m.lastLeaderTerm {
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
func (m *Model) addSample(at time.Time) {
	isAdded := false
	for _, x := range m.current.Members {
		counters := writesIn(x.Metrics)
		if counters == nil {
			continue
		}

		h := m.members[x.Member]
		if h.writes != nil && at.Sub(h.countedAt) <= maxCountingGap {
			if !isAdded {
				m.samples = keepLast(append(m.samples, sample{from: m.sampledAt, to: at}), maxSamples)
				isAdded = true
			}
			spread(m.samples, counters.since(*h.writes), h.countedAt)
		}
		h.writes = counters
		h.countedAt = at
	}
	m.sampledAt = at
}

// event processes an event from one member, and reports whether a poll would show a change. w tracks the
// elections that this member has seen.
func (m *Model) event(w *electionTracker, e *status.Event) (changed bool) {
	// Most episodes of bypassing are too short for a poll to see them.
	if e.Bypass != nil {
		m.addEventNote(survey.KindOrder, e)
	}
	if e.Health != nil {
		w.observeHealth(e)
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
func (m *Model) localTime(e *status.Event) time.Time {
	h := m.members[e.Member]
	if h == nil {
		return e.Time
	}
	return e.Time.Add(-h.skew)
}
