package dashboard

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/raftdv/dv/internal/election"
	"github.com/raftdv/dv/raftdv"
)

const (
	// A report counts for freshFor: a member that hangs is not shown as it was until its time is out.
	reportTTL = 5 * PollInterval / 2
	// maxIdleRounds is for how many rounds nothing may arrive between a leader and a follower.
	maxIdleRounds = 2

	// history is how far back the timeline goes. Of everything else the newest are kept.
	history      = time.Hour
	maxSamples   = int(history / PollInterval)
	maxSpans     = 256 // of one member
	maxElections = 50
	maxNotes     = 100
	maxMembers   = 32
	// maxText bounds a text from a member, maxName its name.
	maxText = 500
	maxName = 64
)

// A model is all that is known of a cluster.
type model struct {
	configured []string
	began      time.Time
	reports    map[string]*report // the last of each endpoint
	loginError error
	pollNow    bool // since the last advance: members should be asked now
	clusterState
}

// clusterState is what is forgotten when the endpoints have become another cluster.
type clusterState struct {
	cluster uint64
	members []*member // by name
	leader  string    // "" if nobody
	term    uint64
	// lastLeader is the last that was seen to lead, in ledTerm.
	lastLeader     string
	lastLeaderTerm uint64
	elections      []*Election // by term
	notes          []*note     // oldest first
	current        sample
	hasData        bool // somebody has added to open
	samples        []sample
}

type member struct {
	id, name string
	listed   *etcdserverpb.Member // nil while nobody tells who the members are
	// endpoint is where it has last answered, report what it says there now: nil if it does not answer.
	endpoint          string
	report            *report
	server            string
	role              string
	spans             []span
	establishedLeader bool // it has led for so long that its heartbeats and their answers must show in metrics
}

// A span is a role from a time until the next span.
type span struct {
	From int64  `json:"from"`
	Role string `json:"role"`
}

// The roles of members. The page knows them by these names.
const (
	roleLeader     = "leader"
	roleFollower   = "follower"
	roleLearner    = "learner"
	roleLeaderless = "adrift"  // it answers, and does not follow the leader, or there is none
	roleRunning    = "heard"   // it does not answer, and others hear it
	roleDown       = "down"    // it does not answer, and others do not hear it
	roleUnknown    = "unknown" // it does not answer, and nobody can tell
	roleAdded      = "added"   // it has never run
)

func newModel(endpoints []string, now time.Time) *model {
	return &model{configured: endpoints, began: now, reports: map[string]*report{}, clusterState: clusterState{current: sample{from: now}}}
}

func idText(id uint64) string { return strconv.FormatUint(id, 16) }

// clip makes a member's text fit for the page: short, and without marks that turn what follows around.
func clip(s string, n int) string {
	s = strings.Map(func(r rune) rune {
		if unicode.Is(unicode.Cf, r) {
			return -1
		}
		return r
	}, s)
	if len(s) > n {
		return strings.ToValidUTF8(s[:n], "") + "…"
	}
	return s
}

// keepLast drops all but the last n.
func keepLast[T any](all []T, n int) []T { return slices.Delete(all, 0, max(0, len(all)-n)) }

func (r *report) id() string { return idText(r.status.GetHeader().GetMemberId()) }

func (m *model) member(id string) *member {
	if i := slices.IndexFunc(m.members, func(x *member) bool { return x.id == id }); i >= 0 {
		return m.members[i]
	}
	return nil
}

func (m *model) report(r *report) {
	if old := m.reports[r.endpoint]; old != nil && old.status.GetLeader() != r.status.GetLeader() {
		m.pollNow = true
	}
	m.reports[r.endpoint] = r
	if x := m.member(r.id()); x != nil && x.endpoint == r.endpoint && r.writes != nil { // two endpoints may be one member
		m.current.add(*r.writes, 1)
		m.hasData = true
	}
}

// event takes an event of the member that w stands for.
func (m *model) event(w *electionTracker, e *raftdv.Event) {
	m.pollNow = m.pollNow || e.Route != nil || e.Activity != nil
	if e.Election == nil {
		return
	}
	switch e.Election.Kind {
	case election.EventElected.String():
		m.pollNow = true
	case election.EventFalseSuspicion.String(), election.EventDisruptive.String(), election.EventGaveUp.String():
		m.addInstantNote(kindSuspicion, e.Time, clip(e.Member+" says: "+e.String(), maxText))
	}
	if a := w.observe(e); a != nil {
		m.recordElection(a)
	}
}

// endpoints are those to ask: the given ones, and what is advertised by members that have answered at none of these.
func (m *model) endpoints() []string {
	all := slices.Clone(m.configured)
	for _, x := range m.members {
		if slices.Contains(m.configured, x.endpoint) && x.report != nil {
			continue
		}
		urls := x.listed.GetClientURLs()
		if i := slices.IndexFunc(urls, m.mayPoll); i >= 0 && !slices.Contains(all, urls[i]) {
			all = append(all, urls[i])
		}
	}
	return all
}

// mayPoll keeps a member from having the user's login sent in clear, or to a socket of this machine.
func (m *model) mayPoll(url string) bool {
	scheme, _, _ := strings.Cut(url, "://")
	return scheme == "https" || slices.ContainsFunc(m.configured, func(g string) bool { return strings.HasPrefix(g, scheme+"://") })
}

// advance draws conclusions from the reports, ends the sample if a round begins, and reports whether there was news.
func (m *model) advance(now time.Time, round bool) (pollNow bool) {
	answers := m.freshReports(now)
	m.setMembers(answers, now)
	m.setLeader(now)
	for _, x := range m.members {
		if role := m.roleOf(x); role != x.role {
			x.role, x.spans = role, keepLast(append(x.spans, span{now.UnixMilli(), role}), maxSpans)
		}
		x.establishedLeader = x.role == roleLeader && now.UnixMilli()-x.spans[len(x.spans)-1].From > reportTTL.Milliseconds()
	}
	m.track(m.findings(), now)
	if round { // the metrics that were read in this round tell of the one before
		if m.current.to = now.Add(-PollInterval); m.hasData {
			m.samples = keepLast(append(m.samples, m.current), maxSamples)
		}
		m.current, m.hasData = sample{from: m.current.to}, false
	}
	pollNow, m.pollNow = m.pollNow, false
	return pollNow
}

// freshReports returns the fresh reports of the cluster, those of given endpoints first.
func (m *model) freshReports(now time.Time) (all []*report) {
	endpoints := m.endpoints()
	maps.DeleteFunc(m.reports, func(endpoint string, _ *report) bool { return !slices.Contains(endpoints, endpoint) })
	for _, e := range endpoints {
		if r := m.reports[e]; r != nil && r.err == nil && now.Sub(r.at) < reportTTL {
			all = append(all, r)
		}
	}
	if len(all) > 0 && !slices.ContainsFunc(all, m.sameCluster) {
		if m.cluster != 0 {
			m.clusterState = clusterState{current: sample{from: m.current.from}}
		}
		m.cluster = all[0].status.GetHeader().GetClusterId()
	}
	return slices.DeleteFunc(all, func(r *report) bool { return !m.sameCluster(r) })
}

func (m *model) sameCluster(r *report) bool { return r.status.GetHeader().GetClusterId() == m.cluster }

// setMembers takes the list of the member that has applied most.
func (m *model) setMembers(answers []*report, now time.Time) {
	var best *report
	for _, r := range answers {
		if len(r.members) > 0 && (best == nil || r.status.GetRaftAppliedIndex() > best.status.GetRaftAppliedIndex()) {
			best = r
		}
	}
	listed := slices.ContainsFunc(m.members, func(x *member) bool { return x.listed != nil })
	if best != nil {
		m.setList(best.members[:min(len(best.members), maxMembers)], listed, now)
	}
	for _, x := range m.members {
		x.report = nil
	}
	for _, r := range answers {
		if m.member(r.id()) == nil && best == nil && !listed && len(m.members) < maxMembers {
			m.members = append(m.members, &member{id: r.id(), name: shortID(r.id())})
		}
		if x := m.member(r.id()); x != nil && x.report == nil {
			x.endpoint, x.report, x.server = r.endpoint, r, cmp.Or(r.server, x.server)
		}
	}
}

func (m *model) setList(list []*etcdserverpb.Member, changes bool, now time.Time) {
	var next []*member
	for _, l := range list {
		x := m.member(idText(l.GetID()))
		if x == nil {
			if x = (&member{id: idText(l.GetID())}); changes {
				m.addInstantNote(kindMember, now, x.id+" was added to the cluster")
			}
		}
		x.listed, x.name = l, cmp.Or(clip(l.GetName(), maxName), shortID(x.id))
		next = append(next, x)
	}
	for _, x := range m.members {
		if !slices.Contains(next, x) {
			m.addInstantNote(kindMember, now, x.id+" was removed from the cluster")
			m.keepName(x)
		}
	}
	slices.SortFunc(next, func(a, b *member) int { return cmp.Or(cmp.Compare(a.name, b.name), cmp.Compare(a.id, b.id)) })
	m.members = next
}

// setLeader takes the leader of the highest term that has one, unless it is down or has stepped down.
func (m *model) setLeader(now time.Time) {
	var term uint64
	m.leader, m.term = "", 0
	for _, x := range m.members {
		if x.report == nil {
			continue
		}
		s := x.report.status
		if m.term = max(m.term, s.GetRaftTerm()); s.GetLeader() != 0 && s.GetRaftTerm() > term {
			m.leader, term = idText(s.GetLeader()), s.GetRaftTerm()
		}
		if state := x.report.state; state != nil && state.Elections != nil && state.Elections.Last != nil {
			m.recordElection(summarizeElection(state.Elections.Last)) // its events may be gone
		}
	}
	if x := m.member(m.leader); x != nil && (m.roleOf(x) == roleDown || x.report != nil && x.report.status.GetLeader() == 0) {
		m.leader = ""
	}
	if m.leader == "" {
		return
	}
	if m.term = term; term > m.lastLeaderTerm {
		if m.lastLeader != "" {
			m.recordElection(&Election{At: now.UnixMilli(), Term: term, Leader: m.leader, Previous: m.lastLeader})
		}
		m.lastLeader, m.lastLeaderTerm = m.leader, term
	}
}

func (m *model) roleOf(x *member) string {
	if r := x.report; r != nil {
		switch {
		case m.leader == x.id:
			return roleLeader
		case m.leader != idText(r.status.GetLeader()):
			return roleLeaderless
		case r.status.GetIsLearner():
			return roleLearner
		}
		return roleFollower
	}
	if x.listed != nil && x.listed.GetName() == "" {
		return roleAdded
	}
	role := roleUnknown
	for _, other := range m.members {
		switch heard, known := other.receivesFrom(x); {
		case heard && m.leader == x.id:
			return roleLeader
		case heard:
			return roleRunning
		case known:
			role = roleDown
		}
	}
	return role
}

// peer returns what x's transport knows of another member, nil if nothing.
func (x *member) peer(other *member) *raftdv.PeerState {
	if x.report == nil || x.report.state == nil {
		return nil
	}
	peers := x.report.state.Peers
	if i := slices.IndexFunc(peers, func(p raftdv.PeerState) bool { return p.Member == other.id }); i >= 0 {
		return &peers[i]
	}
	return nil
}

// unreachableError tells a dial that reached nobody from one that stock etcd or a proxy has refused.
var unreachableError = regexp.MustCompile(`timeout|timed out|deadline|connection refused|unreachable|no route|no such host|nobody answered`)

func (x *member) receivesFrom(other *member) (heard, known bool) {
	if p := x.peer(other); p != nil {
		// rafthttp calls a peer active long after its last packet. The dials for a control stream know better.
		lost := p.Route == rafthttp && (unreachableError.MatchString(p.DialError) || p.DialError == "" && !p.Authenticated)
		return p.ActiveSince != nil && !p.Suspected && !lost, true
	}
	if x.report == nil || x.report.metrics == nil || x.report.state != nil {
		return false, false
	}
	// Between two followers of stock etcd silence means nothing.
	p := x.report.metrics.peers[other.id]
	heard = p.active && p.idleRounds < maxIdleRounds
	return heard, heard || !p.active || x.establishedLeader || other.establishedLeader
}

func (x *member) learner() bool {
	return x.listed.GetIsLearner() || x.report != nil && x.report.status.GetIsLearner()
}

// absent: there is no sign that it runs.
func (x *member) absent() bool {
	return x.role == roleDown || x.role == roleUnknown || x.role == roleAdded
}
