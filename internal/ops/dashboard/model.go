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
	id, name string
	listed   *etcdserverpb.Member // nil until a member list has been received
	// endpoint is where the member last responded. report is its current report, or nil if it does
	// not respond.
	endpoint          string
	report            *report
	server            string
	role              string
	spans             []span
	establishedLeader bool // The member has been leader long enough for its heartbeats to appear in the metrics.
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
	return &model{configured: endpoints, began: now, reports: map[string]*report{}, clusterState: clusterState{current: sample{from: now}}}
}

func idText(id uint64) string { return strconv.FormatUint(id, 16) }

// clip truncates an untrusted string to n bytes and removes Unicode format characters, such as
// those that reverse the text direction.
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

// keepLast returns the last n elements of all.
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
	// Two endpoints can belong to the same member, whose writes must be counted only once.
	if x := m.member(r.id()); x != nil && x.endpoint == r.endpoint && r.writes != nil {
		m.current.add(*r.writes, 1)
		m.hasData = true
	}
}

// event processes an event from one member. w tracks the elections that this member has seen.
func (m *model) event(w *electionTracker, e *status.Event) {
	m.pollNow = m.pollNow || e.Route != nil || e.Activity != nil
	if e.Election == nil {
		return
	}
	switch e.Election.Kind {
	case election.EventElected.String():
		m.pollNow = true
	case election.EventFalseSuspicion.String(), election.EventDisruptive.String(), election.EventGaveUp.String():
		m.addInstantNote(kindSuspicion, e.Time, clip(e.Member+" reports: "+e.String(), maxText))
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
	return scheme == "https" || slices.ContainsFunc(m.configured, func(g string) bool { return strings.HasPrefix(g, scheme+"://") })
}

// advance updates the model from the latest reports and reports whether the members should be
// polled immediately. If round is true, a new polling round begins and the current sample is
// completed.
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
	if round { // The metrics that were read during a round describe the round before it.
		if m.current.to = now.Add(-PollInterval); m.hasData {
			m.samples = keepLast(append(m.samples, m.current), maxSamples)
		}
		m.current, m.hasData = sample{from: m.current.to}, false
	}
	pollNow, m.pollNow = m.pollNow, false
	return pollNow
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

// setLeader selects the leader of the highest term that has one, unless that member is down or has
// stepped down.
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
			// Also record the member's summary of its last election, because it may no longer have
			// the individual events.
			m.recordElection(summarizeElection(state.Elections.Last))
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

// peer returns the state that x's transport reports for another member, or nil if there is none.
func (x *member) peer(other *member) *status.Peer {
	if x.report == nil || x.report.state == nil {
		return nil
	}
	peers := x.report.state.Peers
	if i := slices.IndexFunc(peers, func(p status.Peer) bool { return p.Member == other.id }); i >= 0 {
		return &peers[i]
	}
	return nil
}

// unreachableError matches dial errors that mean the peer is unreachable, as opposed to an upgrade
// that stock etcd or a proxy rejected.
var unreachableError = regexp.MustCompile(`timeout|timed out|deadline|connection refused|unreachable|no route|no such host`)

func (x *member) receivesFrom(other *member) (heard, known bool) {
	if p := x.peer(other); p != nil {
		// rafthttp reports a peer as active long after its last packet. A failure to open raftdv's
		// own connection to the peer reveals an outage sooner.
		lost := p.Route == rafthttp && (unreachableError.MatchString(p.DialError) || p.DialError == "" && !p.Authenticated)
		return p.ActiveSince != nil && !p.Suspected && !lost, true
	}
	if x.report == nil || x.report.metrics == nil || x.report.state != nil {
		return false, false
	}
	// Followers of stock etcd do not exchange messages, so an idle link between two of them proves
	// nothing.
	p := x.report.metrics.peers[other.id]
	heard = p.active && p.idleRounds < maxIdleRounds
	return heard, heard || !p.active || x.establishedLeader || other.establishedLeader
}

func (x *member) learner() bool {
	return x.listed.GetIsLearner() || x.report != nil && x.report.status.GetIsLearner()
}

// absent reports whether there is no evidence that the member is running.
func (x *member) absent() bool {
	return x.role == roleDown || x.role == roleUnknown || x.role == roleAdded
}
