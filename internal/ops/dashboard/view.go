package dashboard

import (
	"cmp"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/ops/survey"
	"github.com/raftdv/dv/raftdv/status"
)

const (
	// maxPoints is the approximate number of points in a curve.
	maxPoints = 120
	// recentSamples is the number of samples that the summary at the top of the page averages over.
	recentSamples = 5
	// sampleTTL is how long the newest sample counts as recent.
	sampleTTL = 4 * PollInterval
)

// The dashboard has two verdicts of its own.
const (
	// NotObserved means that the latest assessment is too old to count as the present state.
	NotObserved survey.Verdict = "not observed"
	// Unconfirmed means that no majority is known to work, or to have failed. Only a write would tell.
	Unconfirmed survey.Verdict = "unconfirmed"
)

// A View is the data that the page renders. Times are in milliseconds. Members are referred to by
// ID, except in texts and elections, which use their names.
type View struct {
	Now   int64 `json:"now"`
	Began int64 `json:"began"`
	// Observed is when the members were last seen as the view shows them, and ValidFor is for how much longer
	// that counts as the present state.
	Observed int64  `json:"observed"`
	ValidFor int64  `json:"validFor"`
	Cluster  string `json:"cluster"` // empty until a member has responded
	Leader   string `json:"leader"`
	Term     uint64 `json:"term"` // zero if no member responds
	// These fields are those of a [survey.Assessment]. Verdict is empty until the first round has ended, and
	// may also be NotObserved or Unconfirmed. Problems has only the current ones.
	Verdict      survey.Verdict `json:"verdict"`
	Voters       int            `json:"voters"`
	Working      int            `json:"working"`
	Tolerance    string         `json:"tolerance"`
	Problems     []problemView  `json:"problems"`
	Features     string         `json:"features"`
	LeaderReason string         `json:"leaderReason"`
	// Failures lists the errors of configured endpoints that do not belong to any known member.
	Failures  []string     `json:"failures"`
	Members   []memberView `json:"members"`
	Links     []link       `json:"links"`
	Elections []Election   `json:"elections"` // oldest first, like Notes and Points
	Notes     []note       `json:"notes"`
	Points    []point      `json:"points"`
	Recent    *point       `json:"recent"` // nil if no member serves metrics
}

// A problemView is a current problem.
type problemView struct {
	survey.Problem
	// Warns is set unless the problem is a notice that asks for nothing.
	Warns bool `json:"warns"`
}

type memberView struct {
	ID       string `json:"id"`
	Name     string `json:"name"`
	Role     string `json:"role"`
	Learner  bool   `json:"learner"`
	Server   string `json:"server"`
	Endpoint string `json:"endpoint"`
	Spans    []span `json:"spans"`
	// Problems holds the indices of the member's problems in View.Problems.
	Problems []int `json:"problems"`
	// Health may be known although the member does not respond.
	Health healthView `json:"health"`
	// Error explains why the member does not respond. If it is set, the fields below are empty.
	Error   string `json:"error"`
	Version string `json:"version,omitempty"`
	Term    uint64 `json:"term,omitempty"`
	Applied uint64 `json:"applied,omitempty"`
	Size    int64  `json:"size,omitempty"`
	Quota   int64  `json:"quota,omitempty"`
	Started int64  `json:"started,omitempty"`
	// Order is nil unless the member uses ordered delivery.
	Order *orderView `json:"order,omitempty"`
}

// A healthView describes the health of a member.
type healthView struct {
	// Cause is a short label for the map. A member without one may still have problems.
	Cause status.Cause `json:"cause"`
	Works bool         `json:"works"`
	// Measured reports whether the fields below are current. Sync is in milliseconds.
	Measured       bool    `json:"measured"`
	Sync           float64 `json:"sync"`
	Lag            uint64  `json:"lag"`
	Draining       bool    `json:"draining"`
	RefusesClients bool    `json:"refusesClients"`
}

// An orderView describes a member's ordered delivery.
type orderView struct {
	View   uint64 `json:"view"`
	Member bool   `json:"member"`
	// Episodes counts the episodes of bypassing, and LastBypass is when the latest one began.
	Episodes    uint64 `json:"episodes"`
	LastBypass  int64  `json:"lastBypass"`
	Comparisons uint64 `json:"comparisons"`
	Mismatches  int    `json:"mismatches"`
}

// A link is the connection from one member to another. Its route is as the first reports it.
type link struct {
	From  string  `json:"from"`
	To    string  `json:"to"`
	State string  `json:"state"`
	Route string  `json:"route"`
	Via   string  `json:"via"`
	RTT   float64 `json:"rtt"`
	Error string  `json:"error"`
}

// Link states. The page's scripts and style sheet use the same names.
const (
	linkUp      = "up"
	linkRelay   = "relay"
	linkCut     = "cut"
	linkAbsent  = "absent" // one of the two members is not running
	linkUnknown = "unknown"
)

func (m *Model) link(from, to *survey.Member) link {
	l := link{From: from.Member.String(), To: to.Member.String(), State: linkUp}
	if from.IsStock() {
		l.Route = survey.Rafthttp
	}
	if p := from.Peer(to); p != nil {
		l.Route = survey.Clip(p.Route, survey.MaxName)
		l.Error = m.text(cmp.Or(p.DialError, p.RelayError))
		l.Via = optionalID(p.Relay)
		for _, f := range p.Links {
			if f.Fabric == p.Route {
				l.RTT = sanitize(f.RTT / 1000)
			}
		}
	}

	switch state := m.current.Link(from, to); {
	case !from.Running || !to.Running:
		l.State = linkAbsent
	case state == survey.Cut:
		l.State = linkCut
	case state == survey.Untested || l.Route == "":
		l.State = linkUnknown
	case l.Route == mesh.FabricRelay:
		l.State = linkRelay
	}
	return l
}

// View returns the current state and the history of the given window before now.
func (m *Model) View(now time.Time, window time.Duration) *View {
	a := m.current
	from := now.Add(-window)
	v := &View{
		Now:          now.UnixMilli(),
		Began:        m.began.UnixMilli(),
		Observed:     m.observedAt.UnixMilli(),
		ValidFor:     (maxAge - now.Round(0).Sub(m.observedAt)).Milliseconds(),
		Cluster:      m.cluster,
		Leader:       optionalID(a.Leader),
		Term:         a.Term,
		Verdict:      a.Verdict,
		Voters:       a.Voters,
		Working:      a.Working,
		Tolerance:    a.Tolerance(),
		Features:     a.FeatureLine(),
		LeaderReason: a.LeaderReason,
		Failures:     m.failures(),
		Points:       points(m.samples, from, window/maxPoints),

		// The page's scripts expect arrays, and a nil slice is encoded as null.
		Problems:  []problemView{},
		Notes:     []note{},
		Members:   []memberView{},
		Links:     []link{},
		Elections: []Election{},
	}
	if n := len(m.samples); n > 0 && now.Sub(m.samples[n-1].to) < sampleTTL {
		v.Recent = new(sum(m.samples[max(0, n-recentSamples):]))
	}

	if a.Verdict == survey.Degraded && a.Working <= a.Voters/2 {
		v.Verdict = Unconfirmed
	}

	for _, p := range a.Problems {
		if !p.Past {
			v.Problems = append(v.Problems, problemView{Problem: p, Warns: p.Warns()})
		}
	}
	for _, n := range m.notes {
		v.Notes = append(v.Notes, *n)
	}

	for _, x := range a.Members {
		v.Members = append(v.Members, m.memberView(x, v.Problems, from))
		for _, to := range a.Members {
			if to != x {
				v.Links = append(v.Links, m.link(x, to))
			}
		}
	}

	for _, e := range m.elections {
		// An event can be ahead of the polls, and the rest of the view still has the previous leader.
		if a.Leader != 0 && e.Term > a.Term {
			break
		}

		shown := *e
		shown.Steps = append([]electionStep{}, e.Steps...)
		m.addOutage(&shown)
		v.Elections = append(v.Elections, shown)
	}

	if since, ok := m.unobservedSince(now); ok {
		v.outdate(since)
	}
	return v
}

// outdate says that nothing has been observed since the given time.
func (v *View) outdate(since time.Time) {
	v.Verdict = NotObserved
	for i := range v.Members {
		m := &v.Members[i]
		m.Role = roleUnobserved
		m.Spans = append(m.Spans, span{From: since.UnixMilli(), Role: roleUnobserved})
	}
	for i := range v.Notes {
		n := &v.Notes[i]
		n.Unobserved = n.Unobserved || n.To == 0
	}
}

func (m *Model) memberView(x *survey.Member, problems []problemView, from time.Time) memberView {
	h := m.members[x.Member]
	v := memberView{
		ID:       x.Member.String(),
		Name:     x.Label(),
		Role:     m.roleOf(x),
		Learner:  x.Learner,
		Server:   h.server,
		Endpoint: survey.Clip(x.Endpoint, survey.MaxText),
		Problems: []int{},
		Health: healthView{
			Cause:          x.Cause,
			Works:          x.Works,
			Measured:       x.HasProgress(),
			Sync:           sanitize(x.Sync),
			Lag:            x.Lag,
			Draining:       x.Draining,
			RefusesClients: x.RefusesClients,
		},
		Version: survey.Clip(x.Status.GetVersion(), survey.MaxName),
		Term:    x.Status.GetRaftTerm(),
		Applied: x.Status.GetRaftAppliedIndex(),
		Size:    x.Status.GetDbSize(),
		Quota:   x.Status.GetDbSizeQuota(),
	}
	if x.Err != nil {
		v.Error = m.text(x.Err.Error())
	}
	for i := range problems {
		if x.Has(&problems[i].Problem) {
			v.Problems = append(v.Problems, i)
		}
	}

	// Begin with the span that covers the start of the window.
	first := 0
	for first+1 < len(h.spans) && h.spans[first+1].From < from.UnixMilli() {
		first++
	}
	v.Spans = slices.Clone(h.spans[first:])

	if x.State != nil {
		v.Started = x.State.Started.UnixMilli()
	}
	if o := x.Order(); o != nil {
		v.Order = &orderView{
			View:        o.View,
			Member:      o.Member,
			Episodes:    o.BypassEpisodes,
			LastBypass:  o.LastBypass.UnixMilli(),
			Comparisons: o.Comparisons,
			Mismatches:  len(o.Mismatches),
		}
	}
	return v
}

// failures returns the errors of the given endpoints that belong to no present or former member.
func (m *Model) failures() []string {
	all := []string{}
	for _, answer := range m.current.Answers() {
		isOwner := func(x *survey.Member) bool { return x.Endpoint == answer.Endpoint }
		wasOwner := func(x formerMember) bool { return x.endpoint == answer.Endpoint }
		isKnown := slices.ContainsFunc(m.current.Members, isOwner) || slices.ContainsFunc(m.former, wasOwner)
		if answer.Err != nil && !answer.Discovered && !isKnown {
			all = append(all, answer.Endpoint+": "+m.text(answer.Err.Error()))
		}
	}
	return all
}
