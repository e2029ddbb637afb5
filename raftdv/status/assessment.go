package status

import (
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
)

// A Condition says whether a cluster is healthy.
type Condition string

const (
	// Healthy means that nothing is wrong with any member.
	Healthy Condition = "healthy"
	// Degraded means that the cluster commits writes, but some member has a [Cause], or some [Finding]
	// is current.
	Degraded Condition = "degraded"
	// Unavailable means that the cluster has no working leader, that no majority can store entries, or
	// that an alarm makes etcd refuse writes.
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
	// Alarms lists the kinds of etcd's alarms that are active.
	Alarms []string `json:"alarms,omitempty"`
	// Findings lists the current findings, followed by the past ones.
	Findings []Finding `json:"findings,omitempty"`
	// Partial is set if all reporting members are cut off, and a majority of the voters has not reported.
	// That majority may work, although the verdict is Unavailable.
	Partial bool `json:"partial,omitempty"`
}

// Assess combines the states that one or more members of a cluster have reported. It returns false if
// none of them includes [Health].
func Assess(states ...Member) (a Assessment, ok bool) {
	return AssessAt(time.Now(), states...)
}

// AssessAt is like [Assess], but takes the time against which the age of findings is measured.
func AssessAt(now time.Time, states ...Member) (a Assessment, ok bool) {
	reports := slices.DeleteFunc(slices.Clone(states), func(m Member) bool {
		return m.Health == nil || len(m.Health.Members) == 0
	})
	if len(reports) == 0 {
		return Assessment{}, false
	}

	// A member that is cut off knows nothing current about the others.
	witnesses := slices.DeleteFunc(slices.Clone(reports), isCutOff)
	allCutOff := len(witnesses) == 0
	if allCutOff {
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
	a.Findings = collectFindings(now, states)
	a.Alarms = currentAlarms(reports)
	a.correctLags()
	a.conclude()
	a.Partial = allCutOff && a.silentVoters(reports) > a.Voters/2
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

// hears reports whether the reporting member hears the member with the given ID.
func (h *Health) hears(id fabric.MemberID) bool {
	m, ok := h.find(id)
	return ok && m.Cause != Unreachable
}

// combine returns the best account of the member m: its own, or else that of a witness that hears it.
func combine(m MemberHealth, reports, witnesses []Member) MemberHealth {
	var heard bool
	var deaf []fabric.MemberID // the witnesses that do not hear m
	for _, w := range witnesses {
		account, ok := w.Health.find(m.Member)
		if !ok || w.Member == m.Member {
			continue
		}
		if account.Cause == Unreachable {
			deaf = append(deaf, w.Member)
			continue
		}

		// A witness that has just started may not have received the member's health yet.
		if !heard || !account.Unmeasured {
			m = account
		}
		heard = true
	}

	for _, r := range reports {
		own, ok := r.Health.find(m.Member)
		if !ok || r.Member != m.Member {
			continue
		}

		// A member that can receive but not send does not notice that itself. If it does not hear those
		// witnesses either, only its links to them are broken, and its own account stands.
		if !heard && slices.ContainsFunc(deaf, r.Health.hears) {
			own.Cause = CutOff
			own.Impaired = true
		}
		return own
	}
	return m
}

// silentVoters returns the number of voters that are not among the reporting members.
func (a *Assessment) silentVoters(reports []Member) (n int) {
	for _, m := range a.Members {
		reported := slices.ContainsFunc(reports, func(r Member) bool { return r.Member == m.Member })
		if !m.Learner && !reported {
			n++
		}
	}
	return n
}

// currentAlarms returns the alarms as the member that has applied most knows them.
func currentAlarms(reports []Member) (alarms []string) {
	var applied uint64
	for _, r := range reports {
		if own, _ := r.Health.find(r.Member); own.Applied >= applied {
			applied = own.Applied
			alarms = r.Health.Alarms
		}
	}
	return alarms
}

// correctLags sets the lag of the members that are cut off, and so do not know what they are missing.
func (a *Assessment) correctLags() {
	var applied uint64
	for _, m := range a.Members {
		applied = max(applied, m.Applied)
	}

	for i := range a.Members {
		if m := &a.Members[i]; m.Cause == CutOff {
			m.Lag = max(m.Lag, applied-m.Applied)
		}
	}
}

// conclude derives the verdict from the members and the findings.
func (a *Assessment) conclude() {
	degraded := slices.ContainsFunc(a.Findings, func(f Finding) bool { return f.Current })

	var leaderWorks bool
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

	// A member that is cut off may still take itself, or one that it no longer hears, for the leader.
	lost := func(m MemberHealth) bool {
		return m.Member == a.Leader && (m.Cause == Unreachable || m.Cause == CutOff)
	}
	if slices.ContainsFunc(a.Members, lost) {
		a.Leader = 0
	}

	quorum := a.Voters/2 + 1
	a.Tolerates = max(a.Replicating-quorum, 0)

	switch {
	case a.Replicating < quorum || !leaderWorks || len(a.Alarms) > 0:
		a.Verdict = Unavailable
	case degraded:
		a.Verdict = Degraded
	default:
		a.Verdict = Healthy
	}
}
