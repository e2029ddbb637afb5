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

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/raftdv/status"
)

const (
	// reportTTL is how long a report stays valid. Without it, a member that hangs would be shown as
	// healthy until the request timed out.
	reportTTL = 5 * PollInterval / 2
	// maxIdleRounds is the number of polling rounds without traffic after which the link between a
	// leader and a follower is shown as broken.
	maxIdleRounds = 2

	// history is the length of the timeline. When any of the following limits is reached, the
	// oldest entries are dropped.
	history      = time.Hour
	maxSamples   = int(history / PollInterval)
	maxSpans     = 256 // per member
	maxElections = 50
	maxNotes     = 100
	maxMembers   = 32
	// These limits, in bytes, apply to messages and names that come from members.
	maxText = 500
	maxName = 64
)

// A model holds the current state and the history of a cluster.
type model struct {
	configured []string
	began      time.Time
	reports    map[string]*report // the latest report of each endpoint
	loginError error
	pollNow    bool // something changed since the last advance
	clusterState
}

// clusterState is the part of the model that is reset when the endpoints start to serve a different
// cluster.
type clusterState struct {
	cluster uint64
	members []*member // sorted by name
	leader  string    // empty if there is no leader
	term    uint64
	// assessment is nil if no member reports health.
	assessment *status.Assessment
	// lastLeader is the most recent leader that was seen, and lastLeaderTerm is its term.
	lastLeader     string
	lastLeaderTerm uint64
	elections      []*Election // sorted by term
	notes          []*note     // oldest first
	current        sample
	hasData        bool // some member has contributed metrics to the sample that is being collected
	samples        []sample
}

type member struct {
	id     string
	name   string
	listed *etcdserverpb.Member // nil until a member list has been received
	// endpoint is where the member last responded. report is its current report, or nil if it does
	// not respond.
	endpoint string
	report   *report
	server   string
	role     string
	spans    []span
	// establishedLeader reports whether the member has been leader long enough for its heartbeats to
	// appear in the metrics.
	establishedLeader bool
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
	roleRunning    = "running"    // does not respond, but its peers receive its messages
	roleDown       = "down"       // does not respond, and its peers receive nothing from it
	roleUnknown    = "unknown"    // does not respond, and no peer has information about it
	roleAdded      = "added"      // was added to the cluster but has never started
)

func newModel(endpoints []string, now time.Time) *model {
	return &model{
		configured:   endpoints,
		began:        now,
		reports:      map[string]*report{},
		clusterState: clusterState{current: sample{from: now}},
	}
}

func idText(id uint64) string { return strconv.FormatUint(id, 16) }

// optionalID formats a member ID for the page, which expects the empty string for no member.
func optionalID(id fabric.MemberID) string {
	if id == 0 {
		return ""
	}
	return id.String()
}

// clip truncates an untrusted string to n bytes and removes Unicode format characters, such as
// those that reverse the text direction.
func clip(s string, n int) string {
	s = strings.Map(func(r rune) rune {
		if unicode.Is(unicode.Cf, r) {
			return -1
		}
		return r
	}, s)

	// The cut may fall inside a character.
	if len(s) > n {
		return strings.ToValidUTF8(s[:n], "") + "…"
	}
	return s
}

// keepLast returns the last n elements of all.
func keepLast[T any](all []T, n int) []T {
	extra := max(0, len(all)-n)
	return slices.Delete(all, 0, extra)
}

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
}

// addWrites adds the writes of the last round at an endpoint to the current sample.
func (m *model) addWrites(endpoint string, w *writes) {
	r := m.reports[endpoint]
	if r == nil {
		return
	}

	// Two endpoints can belong to the same member, whose writes must be counted only once.
	if x := m.member(r.id()); x != nil && x.endpoint == endpoint {
		m.current.add(*w, 1)
		m.hasData = true
	}
}

// event processes an event from one member. w tracks the elections that this member has seen.
func (m *model) event(w *electionTracker, e *status.Event) {
	if e.Route != nil || e.Activity != nil || e.Health != nil {
		m.pollNow = true
	}
	m.orderEvent(e)
	if e.Election == nil {
		return
	}

	switch e.Election.Kind {
	case election.EventElected.String():
		m.pollNow = true
	case election.EventFalseSuspicion.String(), election.EventDisruptive.String(), election.EventGaveUp.String():
		m.addInstantNote(kindSuspicion, e.Time, clip(e.Member.String()+" reports: "+e.String(), maxText))
	}

	if a := w.observe(e); a != nil {
		m.recordElection(a)
	}
}

// endpoints returns the URLs to poll: the configured ones, and an advertised URL of each member
// that does not respond at a configured one.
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

// mayPoll reports whether an advertised URL uses https or the scheme of a configured endpoint. This
// prevents a member from redirecting the user's credentials to a plaintext URL or a local socket.
func (m *model) mayPoll(url string) bool {
	scheme, _, _ := strings.Cut(url, "://")
	hasScheme := func(endpoint string) bool { return strings.HasPrefix(endpoint, scheme+"://") }
	return scheme == "https" || slices.ContainsFunc(m.configured, hasScheme)
}

// advance updates the model from the latest reports and reports whether the members should be
// polled immediately. If round is true, a new polling round begins and the current sample is
// completed.
func (m *model) advance(now time.Time, round bool) (pollNow bool) {
	// Each step uses the results of those before it.
	m.setMembers(m.freshReports(now), now)
	m.setLeader(now)
	for _, x := range m.members {
		x.setRole(m.roleOf(x), now)
	}
	m.assess(now)
	m.track(m.findings(), now)

	if round {
		m.completeSample(now)
	}

	pollNow = m.pollNow
	m.pollNow = false
	return pollNow
}

func (x *member) setRole(role string, now time.Time) {
	if role != x.role {
		x.role = role
		x.spans = append(x.spans, span{From: now.UnixMilli(), Role: role})
		x.spans = keepLast(x.spans, maxSpans)
	}

	heldFor := now.UnixMilli() - x.spans[len(x.spans)-1].From
	x.establishedLeader = role == roleLeader && heldFor > reportTTL.Milliseconds()
}

func (m *model) completeSample(now time.Time) {
	// The metrics that were read during a round describe the round before it.
	m.current.to = now.Add(-PollInterval)
	if m.hasData {
		m.samples = keepLast(append(m.samples, m.current), maxSamples)
	}

	m.current = sample{from: m.current.to}
	m.hasData = false
}

// freshReports returns the unexpired reports from this cluster, starting with those of the
// configured endpoints.
func (m *model) freshReports(now time.Time) (all []*report) {
	endpoints := m.endpoints()
	maps.DeleteFunc(m.reports, func(endpoint string, _ *report) bool { return !slices.Contains(endpoints, endpoint) })
	for _, e := range endpoints {
		if r := m.reports[e]; r != nil && r.err == nil && now.Sub(r.at) < reportTTL {
			all = append(all, r)
		}
	}

	// If only another cluster responds, it has replaced this one, whose history no longer applies.
	if len(all) > 0 && !slices.ContainsFunc(all, m.sameCluster) {
		if m.cluster != 0 {
			m.clusterState = clusterState{current: sample{from: m.current.from}}
		}
		m.cluster = all[0].status.GetHeader().GetClusterId()
	}
	return slices.DeleteFunc(all, func(r *report) bool { return !m.sameCluster(r) })
}

func (m *model) sameCluster(r *report) bool { return r.status.GetHeader().GetClusterId() == m.cluster }

// setMembers adopts the member list from the report with the highest applied index, and assigns
// each report to its member.
func (m *model) setMembers(answers []*report, now time.Time) {
	var best *report
	for _, r := range answers {
		if len(r.members) == 0 {
			continue
		}
		if best == nil || r.status.GetRaftAppliedIndex() > best.status.GetRaftAppliedIndex() {
			best = r
		}
	}

	// The members of the first list are not news.
	listed := slices.ContainsFunc(m.members, func(x *member) bool { return x.listed != nil })
	if best != nil {
		m.setList(best.members[:min(len(best.members), maxMembers)], listed, now)
	}

	for _, x := range m.members {
		x.report = nil
	}

	// Learners serve no member list. Until there is one, show the members that respond.
	noList := best == nil && !listed
	for _, r := range answers {
		if noList && m.member(r.id()) == nil && len(m.members) < maxMembers {
			m.members = append(m.members, &member{id: r.id(), name: shortID(r.id())})
		}

		// The first report wins, which prefers a configured endpoint to an advertised one.
		if x := m.member(r.id()); x != nil && x.report == nil {
			x.endpoint = r.endpoint
			x.report = r
			x.server = cmp.Or(r.server, x.server)
		}
	}
}

func (m *model) setList(list []*etcdserverpb.Member, changes bool, now time.Time) {
	var next []*member
	for _, l := range list {
		x := m.member(idText(l.GetID()))
		if x == nil {
			x = &member{id: idText(l.GetID())}
			if changes {
				m.addInstantNote(kindMember, now, x.id+" was added to the cluster")
			}
		}

		x.listed = l
		x.name = cmp.Or(clip(l.GetName(), maxName), shortID(x.id))
		next = append(next, x)
	}

	for _, x := range m.members {
		if !slices.Contains(next, x) {
			m.addInstantNote(kindMember, now, x.id+" was removed from the cluster")
			m.keepName(x)
		}
	}

	slices.SortFunc(next, func(a, b *member) int {
		return cmp.Or(cmp.Compare(a.name, b.name), cmp.Compare(a.id, b.id))
	})
	m.members = next
}

// setLeader selects the leader of the highest term that has one, unless that member is down or has
// stepped down.
func (m *model) setLeader(now time.Time) {
	m.leader = ""
	m.term = 0

	var leaderTerm uint64
	for _, x := range m.members {
		if x.report == nil {
			continue
		}

		s := x.report.status
		m.term = max(m.term, s.GetRaftTerm())
		if s.GetLeader() != 0 && s.GetRaftTerm() > leaderTerm {
			m.leader = idText(s.GetLeader())
			leaderTerm = s.GetRaftTerm()
		}

		if state := x.report.state; state != nil && state.Elections != nil && state.Elections.Last != nil {
			// Also record the member's summary of its last election, because it may no longer have
			// the individual events.
			m.recordElection(summarizeElection(state.Elections.Last))
		}
	}

	// Followers keep naming a leader until they notice that it is gone.
	if x := m.member(m.leader); x != nil && (m.roleOf(x) == roleDown || x.knowsNoLeader()) {
		m.leader = ""
	}
	if m.leader == "" {
		return
	}

	// A member that is cut off may be in a higher term than the working cluster.
	m.term = leaderTerm
	if leaderTerm <= m.lastLeaderTerm {
		return
	}

	// Stock members report no elections, so infer one from the new term.
	if m.lastLeader != "" {
		m.recordElection(&Election{At: now.UnixMilli(), Term: leaderTerm, Leader: m.leader, Previous: m.lastLeader})
	}
	m.lastLeader = m.leader
	m.lastLeaderTerm = leaderTerm
}

func (x *member) knowsNoLeader() bool {
	return x.report != nil && x.report.status.GetLeader() == 0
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
		// A member publishes its name when it first starts.
		return roleAdded
	}

	// The member may be unreachable only for the dashboard, so consult its peers.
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

// peer returns the state that x's transport reports for another member, or nil if there is none.
func (x *member) peer(other *member) *status.Peer {
	if x.report == nil || x.report.state == nil {
		return nil
	}
	peers := x.report.state.Peers
	if i := slices.IndexFunc(peers, func(p status.Peer) bool { return p.Member.String() == other.id }); i >= 0 {
		return &peers[i]
	}
	return nil
}

// unreachableError matches dial errors that mean the peer is unreachable, as opposed to an upgrade
// that stock etcd or a proxy rejected.
var unreachableError = regexp.MustCompile(`timeout|timed out|deadline|connection refused|unreachable|no route|no such host`)

// isHeard reports whether the member that describes p currently receives from it.
func isHeard(p *status.Peer) bool {
	if p.ActiveSince == nil || p.Suspected {
		return false
	}
	if p.Route != rafthttp {
		return true
	}

	// rafthttp reports a peer as active long after its last packet. The control stream reveals an
	// outage sooner.
	if p.DialError == "" {
		return p.Authenticated
	}
	return !unreachableError.MatchString(p.DialError)
}

// receivesFrom reports whether x receives messages from other, and whether that is known at all.
func (x *member) receivesFrom(other *member) (heard, known bool) {
	if p := x.peer(other); p != nil {
		return isHeard(p), true
	}

	// The metrics stand in only for a member that reports no state.
	if x.report == nil || x.report.metrics == nil || x.report.state != nil {
		return false, false
	}

	// Followers of stock etcd do not exchange messages, so an idle link between two of them proves
	// nothing.
	p := x.report.metrics.peers[other.id]
	heard = p.active && p.idleRounds < maxIdleRounds
	expectsTraffic := x.establishedLeader || other.establishedLeader
	return heard, heard || !p.active || expectsTraffic
}

func (x *member) learner() bool {
	if x.listed.GetIsLearner() {
		return true
	}
	return x.report != nil && x.report.status.GetIsLearner()
}

// absent reports whether there is no evidence that the member is running.
func (x *member) absent() bool {
	return x.role == roleDown || x.role == roleUnknown || x.role == roleAdded
}
