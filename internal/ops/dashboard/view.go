package dashboard

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/raftdv/status"
)

const (
	// maxPoints is the approximate number of points in a curve.
	maxPoints = 120
	// recentSamples is the number of samples that the summary at the top of the page averages over.
	recentSamples = 5
)

// A View is the data that the page renders. Times are in milliseconds. Members are referred to by
// ID, except in texts and elections, which use their names.
type View struct {
	Now     int64  `json:"now"`
	Began   int64  `json:"began"`
	Cluster string `json:"cluster"` // empty until a member has responded
	Leader  string `json:"leader"`
	Term    uint64 `json:"term"` // zero if no member responds
	// Verdict and the counts of voters are those of a [status.Assessment]. They are zero if no member responds.
	Verdict     status.Condition `json:"verdict"`
	Voters      int              `json:"voters"`
	Replicating int              `json:"replicating"`
	Tolerates   int              `json:"tolerates"`
	// Failures lists the errors of configured endpoints that do not belong to any known member.
	Failures  []string     `json:"failures"`
	Members   []memberView `json:"members"`
	Links     []link       `json:"links"`
	Elections []Election   `json:"elections"` // oldest first, like Notes and Points
	Notes     []note       `json:"notes"`
	Points    []point      `json:"points"`
	Recent    *point       `json:"recent"` // nil if no member serves metrics
}

type memberView struct {
	ID       string `json:"id"`
	Name     string `json:"name"`
	Role     string `json:"role"`
	Learner  bool   `json:"learner"`
	Absent   bool   `json:"absent"`
	Server   string `json:"server"`
	Endpoint string `json:"endpoint"`
	Spans    []span `json:"spans"`
	// Health is nil if no member reports it. It may be known although the member does not respond.
	Health *healthView `json:"health"`
	// Error explains why the member does not respond. If it is set, the fields below are empty.
	Error     string `json:"error"`
	Version   string `json:"version,omitempty"`
	Term      uint64 `json:"term,omitempty"`
	Applied   uint64 `json:"applied,omitempty"`
	Size      int64  `json:"size,omitempty"`
	Started   int64  `json:"started,omitempty"`
	Elections string `json:"elections,omitempty"`
	// Order is nil unless the member uses ordered delivery.
	Order *orderView `json:"order,omitempty"`
}

// A link is the connection from one member to another, as reported by the first.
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

const rafthttp = "rafthttp"

func (m *model) link(from, to *member) link {
	// A member that reports no state uses rafthttp.
	l := link{From: from.id, To: to.id, State: linkUp, Route: rafthttp}
	if p := from.peer(to); p != nil {
		l.Route = clip(p.Route, maxName)
		l.Error = clip(cmp.Or(p.DialError, p.RelayError), maxText)
		for _, f := range p.Links {
			if f.Fabric == p.Route {
				l.RTT = sanitize(f.RTT / 1000)
			}
		}
		if p.Route == mesh.FabricRelay {
			l.State = linkRelay
			l.Via = optionalID(p.Relay)
		}
	}

	switch heard, known := from.receivesFrom(to); {
	case from.absent() || to.absent():
		l.State = linkAbsent
	case !known:
		l.State = linkUnknown
		if from.report == nil {
			l.Route = ""
		}
	case !heard:
		l.State = linkCut
	}
	return l
}

// view returns the current state and the history of the given window before now.
func (m *model) view(now time.Time, window time.Duration) *View {
	from := now.Add(-window)
	v := &View{
		Now:      now.UnixMilli(),
		Began:    m.began.UnixMilli(),
		Leader:   m.leader,
		Term:     m.term,
		Failures: m.failures(),
		Points:   points(m.samples, from, window/maxPoints),

		// The page's scripts expect arrays, and a nil slice is encoded as null.
		Members:   []memberView{},
		Links:     []link{},
		Elections: []Election{},
		Notes:     []note{},
	}
	if m.cluster != 0 {
		v.Cluster = idText(m.cluster)
	}
	if n := len(m.samples); n > 0 && now.Sub(m.samples[n-1].to) < PollInterval+reportTTL {
		v.Recent = new(sum(m.samples[max(0, n-recentSamples):]))
	}

	for _, x := range m.members {
		v.Members = append(v.Members, m.memberView(x, from))
		for _, to := range m.members {
			if to != x {
				l := m.link(x, to)
				l.Error = m.withNames(l.Error)
				v.Links = append(v.Links, l)
			}
		}
	}

	for _, e := range m.elections {
		// Names go into a copy, because the model keeps IDs.
		a := *e
		a.Steps = append([]electionStep{}, a.Steps...)
		a.eachText(func(t *string) { *t = m.withNames(*t) })
		v.Elections = append(v.Elections, a)
	}

	for _, n := range m.notes {
		// Link problems are shown only after minNoteDuration. Other problems are shown immediately,
		// as role changes are.
		if n.To != 0 || n.Kind != kindLink || v.Now-n.From >= minNoteDuration.Milliseconds() {
			v.Notes = append(v.Notes, *n)
		}
	}

	v.Notes = append(v.Notes, m.reportedNotes(now)...)
	slices.SortStableFunc(v.Notes, func(a, b note) int { return cmp.Compare(a.From, b.From) })
	for i := range v.Notes {
		v.Notes[i].Text = m.withNames(v.Notes[i].Text)
	}

	m.conclude(v)
	return v
}

func (m *model) memberView(x *member, from time.Time) memberView {
	v := memberView{ID: x.id, Name: x.name, Role: x.role, Learner: x.learner(), Absent: x.absent(), Server: x.server}
	v.Health = m.healthView(x)

	// Begin with the span that covers the start of the window.
	first := 0
	for first+1 < len(x.spans) && x.spans[first+1].From < from.UnixMilli() {
		first++
	}
	v.Spans = slices.Clone(x.spans[first:])

	endpoint := m.endpointOf(x)
	v.Endpoint = clip(endpoint, maxText)
	if x.report == nil {
		v.Error = "the member advertises no usable client URL: add one to --endpoints"
		if endpoint != "" {
			v.Error = m.failure(endpoint)
		}
		return v
	}

	s := x.report.status
	v.Version = clip(s.GetVersion(), maxName)
	v.Term = s.GetRaftTerm()
	v.Applied = s.GetRaftAppliedIndex()
	v.Size = s.GetDbSize()
	v.Order = x.orderView()

	if state := x.report.state; state != nil {
		v.Started = state.Started.UnixMilli()
		if e := state.Elections; e != nil {
			v.Elections = clip(e.Mode, maxName)
			if e.Mode != e.ConfiguredMode && e.ModeReason != "" {
				v.Elections = m.withNames(clip(e.Mode+": "+e.ModeReason, maxText))
			}
		}
	}
	return v
}

// endpointOf returns the URL at which a member responds or is expected to, or "" if there is none.
func (m *model) endpointOf(x *member) string {
	if x.report != nil || slices.Contains(m.configured, x.endpoint) {
		return x.endpoint
	}

	urls := x.listed.GetClientURLs()
	if i := slices.IndexFunc(urls, m.mayPoll); i >= 0 {
		return urls[i]
	}
	return ""
}

// failure explains why the expected member does not respond at an endpoint.
func (m *model) failure(endpoint string) string {
	switch r := m.reports[endpoint]; {
	case r == nil:
		return "no response yet"
	case errors.Is(r.err, errLoginRequired) && m.loginError != nil:
		return clip(m.loginError.Error(), maxText)
	case r.err != nil:
		return clip(r.err.Error(), maxText)
	case !m.sameCluster(r):
		return "the endpoint belongs to a different cluster"
	case m.member(r.id()) == nil || m.member(r.id()).report != nil:
		return "the endpoint belongs to a different member: add this member's client URL to --endpoints"
	}

	// The last report was good, but has expired.
	return "request timed out: check for a stalled member or a firewall"
}

// failures returns the errors of configured endpoints that do not belong to any known member.
func (m *model) failures() []string {
	all := []string{}
	for _, e := range m.configured {
		r := m.reports[e]
		failed := r != nil && (r.err != nil || !m.sameCluster(r))
		hasMember := slices.ContainsFunc(m.members, func(x *member) bool { return m.endpointOf(x) == e })
		if failed && !hasMember {
			all = append(all, e+": "+m.failure(e))
		}
	}
	return all
}
