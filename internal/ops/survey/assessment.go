package survey

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/health"
	"github.com/raftdv/dv/raftdv/status"
)

// A Verdict says whether a cluster is healthy.
type Verdict string

const (
	// Healthy means that no problem is more severe than a Notice.
	Healthy Verdict = "healthy"
	// Degraded means that the cluster commits writes, but has a problem.
	Degraded Verdict = "degraded"
	// Unavailable means that writes fail.
	Unavailable Verdict = "unavailable"
	// Unknown means that no endpoint has described the cluster.
	Unknown Verdict = "unknown"
)

// Evidence is what an assessment is based on.
type Evidence struct {
	// Asked and Time are when the round began and ended.
	Asked   time.Time
	Time    time.Time
	Answers []Answer
	// Probes holds the result of the writes through each member that was probed.
	Probes map[fabric.MemberID]error
	// Due is an index that every working member has had time to apply.
	Due uint64

	roster      []status.MemberHealth // the members that were last known, in case no answer lists them
	passwordErr error                 // the members' rejection of a password that they do not demand
}

// An Assessment is the state of a whole cluster. It does not change after Assess has returned it.
type Assessment struct {
	Verdict Verdict `json:"verdict"`
	Cluster string  `json:"cluster,omitempty"`
	// Voters is the number of voters, and Working is the number of those that are known to work.
	Voters  int `json:"voters"`
	Working int `json:"working"`
	// Tolerates is the number of further voters that may fail, whichever they are.
	Tolerates int `json:"tolerates"`
	// Leader is zero if there is none.
	Leader fabric.MemberID `json:"leader,omitempty"`
	Term   uint64          `json:"term"`
	// LeaderReason says why the leader leads, or that it is about to move. It is empty if no member says.
	LeaderReason string `json:"leader_reason,omitempty"`
	// Members is sorted by name.
	Members []*Member `json:"members"`
	// Alarms lists the kinds of etcd's alarms that are active.
	Alarms []string `json:"alarms,omitempty"`
	// Problems is sorted by severity. Unless the cluster is healthy, the first explains the verdict.
	Problems []Problem `json:"problems,omitempty"`
	Features []Feature `json:"features,omitempty"`

	evidence  Evidence
	nodes     bool   // the members are raftdv.Nodes, not etcd
	joint     bool   // the configuration is joint
	committed uint64 // the leader's commit index, as far as it is known
	// maxCheckAge, unless it is 0, is the age above which a check of new connections counts as failed.
	maxCheckAge time.Duration
}

// Assess judges a cluster.
func Assess(e Evidence) *Assessment {
	a := &Assessment{evidence: e}
	newest := newestAnswer(e.Answers)
	if newest == nil {
		a.setMembers(e.roster)
		a.Verdict = Unknown
		a.reportSilence()
		return a
	}

	a.Cluster = Clip(newest.cluster(), MaxName)
	a.Alarms = alarmsIn(newest)
	if s := newest.state(); s != nil {
		a.nodes = s.Health.Node
		a.joint = s.Health.Joint
	}
	a.setMembers(newest.roster())
	a.judgeMembers()
	a.findProblems()
	a.Features = a.features()
	a.LeaderReason = a.leaderReason()

	a.Verdict = Healthy
	if len(a.Problems) > 0 {
		a.Verdict = verdicts[a.Problems[0].Severity]
	}
	if a.checkCommits() == nil && !a.joint {
		a.Tolerates, _ = a.topology(nil).Tolerates()
	}
	return a
}

var verdicts = map[Severity]Verdict{Outage: Unavailable, Critical: Degraded, Warning: Degraded, Notice: Healthy}

// Answers returns what the endpoints have said. The given ones come first, in their order.
func (a *Assessment) Answers() []Answer { return a.evidence.Answers }

// Asked returns when the members were asked. What they have said may have ceased to be true at any time since.
func (a *Assessment) Asked() time.Time { return a.evidence.Asked }

// newestAnswer returns the answer with a roster whose member has applied most, or nil if there is none.
func newestAnswer(answers []Answer) (newest *Answer) {
	for i := range answers {
		a := &answers[i]
		isNewer := newest == nil || a.applied() > newest.applied()
		if isNewer && len(a.roster()) > 0 {
			newest = a
		}
	}
	return newest
}

// alarmPattern finds the kind of an alarm in the errors of etcd's status.
var alarmPattern = regexp.MustCompile(`alarm:\s*(\w+)`)

func alarmsIn(a *Answer) (kinds []string) {
	if s := a.state(); s != nil {
		kinds = slices.Clone(s.Health.Alarms)
	}
	for _, text := range a.Status.GetErrors() {
		if match := alarmPattern.FindStringSubmatch(text); match != nil {
			kinds = append(kinds, match[1])
		}
	}

	slices.Sort(kinds)
	return slices.Compact(kinds)
}

func (a *Assessment) quorum() int { return a.Voters/2 + 1 }

// voters returns the voters that satisfy a condition.
func (a *Assessment) voters(condition func(*Member) bool) []*Member {
	return a.membersWhere(func(m *Member) bool { return !m.Learner && condition(m) })
}

func (a *Assessment) membersWhere(condition func(*Member) bool) []*Member {
	return slices.DeleteFunc(slices.Clone(a.Members), func(m *Member) bool { return !condition(m) })
}

// topology returns what would remain of the cluster without a member, which may be nil.
func (a *Assessment) topology(without *Member) health.Topology {
	t := health.Topology{
		Voters: a.Voters,
		Leader: a.Leader,
		Linked: func(x, y fabric.MemberID) bool { return a.pairProblem(a.Member(x), a.Member(y)) == nil },
	}
	for _, m := range a.voters(func(m *Member) bool { return m.Works && m != without }) {
		t.Working = append(t.Working, m.Member)
	}
	return t
}

// Tolerance describes Tolerates in words.
func (a *Assessment) Tolerance() string {
	unconfirmed := slices.ContainsFunc(a.Problems, func(p Problem) bool { return p.unconfirmed })
	switch {
	case a.Tolerates > 1:
		return fmt.Sprintf("tolerates %d further failures", a.Tolerates)
	case a.Tolerates == 1:
		return "tolerates 1 further failure"
	case unconfirmed || a.Verdict == Unknown:
		return "not known to tolerate a further failure"
	}
	return "tolerates no further failure"
}

// ErrFinal is wrapped by the errors of CheckStop that waiting does not cure.
var ErrFinal = errors.New("waiting does not help")

// CheckStop returns nil if the cluster keeps committing without the member that has the given name or ID, and
// nothing is known to prevent its return. Otherwise the error says why that is not established. The assessment
// must come from Inspect.
func (a *Assessment) CheckStop(name string) error {
	if a.Verdict == Unknown && a.isRefused() {
		return fmt.Errorf("%s, so %w", a.Problems[0].Title, ErrFinal)
	}
	if a.Verdict == Unknown {
		return errors.New(a.Problems[0].Title)
	}

	matches := a.named(name)
	if len(matches) == 0 && a.IsUnstarted(a.Members[0]) {
		return fmt.Errorf("no member is called %q yet; %s has not started", name, a.Members[0].Label())
	}
	if len(matches) != 1 {
		return fmt.Errorf("%q is not the name or ID of exactly one of %s, so %w", name, list(a.Members), ErrFinal)
	}
	stopped := matches[0]

	if a.joint {
		return errors.New(jointTitle)
	}
	if !stopped.Learner && a.Voters == a.quorum() {
		return fmt.Errorf("a cluster of fewer than three voters needs all of them, so %w: "+
			"add voters, or accept an outage until the member is back", ErrFinal)
	}
	if p := a.checkCommits(); p != nil {
		return errors.New(p.Title)
	}

	// A Node takes no write from outside its program, but probes its own disk.
	if !a.nodes && !anySucceeded(a.evidence.Probes) {
		return errors.New("no write could be tried: pass the client URLs of the voters")
	}

	rest := a.topology(stopped)
	if _, ok := rest.Tolerates(); ok {
		return a.checkReturn(stopped)
	}
	return fmt.Errorf("a quorum needs %d working voters with direct links, but %s",
		a.quorum(), strings.Join(a.obstacles(stopped), "; "))
}

// named returns the members that have the given name or ID.
func (a *Assessment) named(name string) []*Member {
	name = Clip(name, MaxName)
	return a.membersWhere(func(m *Member) bool { return m.Label() == name || m.Member.String() == name })
}

// StopCaveat returns a sentence on what a yes of CheckStop leaves open, or "". Between followers, rafthttp
// carries only link heartbeats and measures no loss, so such a link may fail once it has to carry entries.
func (a *Assessment) StopCaveat(name string) string {
	rest := a.topology(a.named(name)[0])
	isLinked := rest.Linked
	rest.Linked = func(x, y fabric.MemberID) bool {
		carriesEntries := x == a.Leader || y == a.Leader
		return isLinked(x, y) && (carriesEntries || !usesRafthttp(a.Member(x), a.Member(y)))
	}

	if _, ok := rest.Tolerates(); ok {
		return ""
	}
	return "That majority needs a link between followers that uses rafthttp, as stock etcd does. " +
		"Such a link is only known to carry small packets, and its loss is not measured."
}

// obstacles describes the voters other than stopped that do not work, and the links that the rest lacks.
func (a *Assessment) obstacles(stopped *Member) (texts []string) {
	for _, m := range a.voters(func(m *Member) bool { return m != stopped && !m.Works }) {
		texts = append(texts, fmt.Sprintf("%s does not count (%s)", m.Label(), m.Cause))
	}

	for x, y := range pairs(a.voters(func(m *Member) bool { return m != stopped && m.Works })) {
		if p := a.pairProblem(x, y); p != nil {
			texts = append(texts, p.Title)
		}
	}
	return texts
}
