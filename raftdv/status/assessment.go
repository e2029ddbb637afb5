package status

import (
	"slices"

	"github.com/raftdv/dv/fabric"
)

// A Condition says whether a cluster is healthy.
type Condition string

const (
	// Healthy means that nothing is wrong with any member.
	Healthy Condition = "healthy"
	// Degraded means that the cluster commits writes, but some member has a [Cause].
	Degraded Condition = "degraded"
	// Unavailable means that the cluster has no working leader, or that no majority can store entries.
	Unavailable Condition = "unavailable"
)

// An Assessment is the health of a whole cluster.
type Assessment struct {
	Verdict Condition `json:"verdict"`
	// Voters is the number of voters, and Replicating is the number of those that can store entries.
	Voters      int `json:"voters"`
	Replicating int `json:"replicating"`
	// Tolerates is the number of further voters that may fail. It is 0 if the quorum is already lost.
	Tolerates int `json:"tolerates"`
	// Leader is zero if there is none.
	Leader  fabric.MemberID `json:"leader,omitempty"`
	Term    uint64          `json:"term"`
	Members []MemberHealth  `json:"members"`
}

// Assess combines the states that one or more members of a cluster have reported. It returns false if
// none of them includes [Health].
func Assess(states ...Member) (a Assessment, ok bool) {
	reports := slices.DeleteFunc(slices.Clone(states), func(m Member) bool {
		return m.Health == nil || len(m.Health.Members) == 0
	})
	if len(reports) == 0 {
		return Assessment{}, false
	}

	// A member that is cut off knows nothing current about the others.
	witnesses := slices.DeleteFunc(slices.Clone(reports), isCutOff)
	if len(witnesses) == 0 {
		witnesses = reports
	}

	newest := witnesses[0].Health
	for _, w := range witnesses[1:] {
		addsLeader := w.Health.Term == newest.Term && newest.Leader == 0
		if w.Health.Term > newest.Term || addsLeader {
			newest = w.Health
		}
	}
	a.Term = newest.Term
	a.Leader = newest.Leader

	for _, m := range newest.Members {
		a.Members = append(a.Members, combine(m, reports, witnesses))
	}
	a.conclude()
	return a, true
}

// find returns what the reporting member says about the member with the given ID.
func (h *Health) find(id fabric.MemberID) (_ MemberHealth, ok bool) {
	i := slices.IndexFunc(h.Members, func(m MemberHealth) bool { return m.Member == id })
	if i < 0 {
		return MemberHealth{}, false
	}
	return h.Members[i], true
}

func isCutOff(report Member) bool {
	own, _ := report.Health.find(report.Member)
	return own.Cause == CutOff
}

// combine returns the best account of the member m: its own, or else that of a witness that hears it.
func combine(m MemberHealth, reports, witnesses []Member) MemberHealth {
	var asked, heard int
	for _, w := range witnesses {
		account, ok := w.Health.find(m.Member)
		if !ok || w.Member == m.Member {
			continue
		}

		asked++
		if account.Cause != Unreachable {
			heard++
			m = account
		}
	}

	for _, r := range reports {
		own, ok := r.Health.find(m.Member)
		if !ok || r.Member != m.Member {
			continue
		}

		// A member that can receive but not send does not notice that itself.
		if asked > 0 && heard == 0 {
			own.Cause = CutOff
			own.Impaired = true
		}
		return own
	}
	return m
}

// conclude derives the verdict from the members.
func (a *Assessment) conclude() {
	var degraded, leaderWorks bool
	for _, m := range a.Members {
		degraded = degraded || m.Cause != ""
		if m.Learner {
			continue
		}

		a.Voters++
		if m.Replicates() {
			a.Replicating++
			leaderWorks = leaderWorks || m.Member == a.Leader
		}
	}

	quorum := a.Voters/2 + 1
	a.Tolerates = max(a.Replicating-quorum, 0)

	switch {
	case a.Replicating < quorum || !leaderWorks:
		a.Verdict = Unavailable
	case degraded:
		a.Verdict = Degraded
	default:
		a.Verdict = Healthy
	}
}
