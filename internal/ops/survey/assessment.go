package survey

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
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
	// Tolerates is the number of further voters that may fail, whichever they are. It relies on no voter that
	// is known to be about to exit.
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

// These patterns find the kind of an alarm, and the member that has raised it, in the errors of etcd's status.
var (
	alarmPattern       = regexp.MustCompile(`alarm:\s*(\w+)`)
	raisedAlarmPattern = regexp.MustCompile(`memberID:\s*(\d+)\s+alarm:\s*(\w+)`)
)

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

// membersWithAlarm returns the members that have raised an alarm of the given kind, as far as an answer says.
func (a *Assessment) membersWithAlarm(kind string) (ids []fabric.MemberID) {
	for _, answer := range a.Answers() {
		for _, text := range answer.Status.GetErrors() {
			if match := raisedAlarmPattern.FindStringSubmatch(text); match != nil && match[2] == kind {
				id, _ := strconv.ParseUint(match[1], 10, 64) // A number that is too large is no member's.
				ids = append(ids, fabric.MemberID(id))
			}
		}
	}
	return ids
}

func (a *Assessment) quorum() int { return a.Voters/2 + 1 }

// voters returns the voters that satisfy a condition.
func (a *Assessment) voters(condition func(*Member) bool) []*Member {
	return a.membersWhere(func(m *Member) bool { return !m.Learner && condition(m) })
}

func (a *Assessment) membersWhere(condition func(*Member) bool) []*Member {
	return slices.DeleteFunc(slices.Clone(a.Members), func(m *Member) bool { return !condition(m) })
}

// topology returns what could be relied on without a member, which may be nil.
func (a *Assessment) topology(without *Member) health.Topology {
	t := health.Topology{
		Voters: a.Voters,
		Leader: a.Leader,
		Linked: func(x, y fabric.MemberID) bool { return a.pairProblem(a.Member(x), a.Member(y)) == nil },
	}
	for _, m := range a.voters(func(m *Member) bool { return m != without && m.standsInFor(without) }) {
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
