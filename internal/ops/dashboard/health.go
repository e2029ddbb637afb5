package dashboard

import (
	"slices"
	"time"

	"github.com/raftdv/dv/raftdv/status"
)

// healthTTL is how long the health in a report counts. It is shorter than reportTTL because a member's
// own account overrides that of its peers, which must be heard soon after it stops responding.
const healthTTL = 3 * PollInterval / 2

// A healthView describes the health of a member.
type healthView struct {
	// Cause is empty if nothing is wrong. Advice and Runbook are empty unless this version knows the cause.
	Cause   status.Cause `json:"cause"`
	Detail  string       `json:"detail"`
	Advice  string       `json:"advice"`
	Runbook string       `json:"runbook"`
	// Replicates is false if the member does not count toward a quorum because of its cause.
	Replicates bool `json:"replicates"`
	// Measured reports whether the fields below are current. Sync is in milliseconds.
	Measured       bool    `json:"measured"`
	Sync           float64 `json:"sync"`
	Lag            uint64  `json:"lag"`
	Draining       bool    `json:"draining"`
	RefusesClients bool    `json:"refusesClients"`
}

// assess combines the health that the members report.
func (m *model) assess(now time.Time) {
	var all, recent []status.Member
	for _, x := range m.members {
		if x.report == nil || !x.report.hasHealth() {
			continue
		}

		all = append(all, *x.report.state)
		if now.Sub(x.report.at) < healthTTL {
			recent = append(recent, *x.report.state)
		}
	}

	// If all members are slow to respond, their last reports are still the best.
	if len(recent) == 0 {
		recent = all
	}

	m.assessment = nil
	if a, ok := status.AssessAt(now, recent...); ok {
		m.assessment = &a
	}
}

func (r *report) hasHealth() bool {
	if r.state == nil || r.state.Health == nil {
		return false
	}

	n := len(r.state.Health.Members)
	return n > 0 && n <= maxMembers
}

// healthOf returns the health of a member, or nil if no member reports it.
func (m *model) healthOf(x *member) *status.MemberHealth {
	if m.assessment == nil {
		return nil
	}

	all := m.assessment.Members
	if i := slices.IndexFunc(all, func(h status.MemberHealth) bool { return h.Member.String() == x.id }); i >= 0 {
		return &all[i]
	}
	return nil
}

// causeOf returns what is wrong with a member, or "" if nothing is or no member reports it.
func (m *model) causeOf(x *member) status.Cause {
	h := m.healthOf(x)
	if h == nil {
		return ""
	}
	return status.Cause(clip(string(h.Cause), maxName))
}

func (m *model) healthView(x *member) *healthView {
	h := m.healthOf(x)
	if h == nil {
		return nil
	}

	v := &healthView{
		Cause:      m.causeOf(x),
		Detail:     clip(h.Detail(), maxText),
		Advice:     h.Cause.Advice(),
		Replicates: h.Replicates(),
		Measured:   !h.Unmeasured && h.Cause != status.Unreachable,
	}
	if v.Advice != "" {
		v.Runbook = h.Cause.Runbook()
	}

	if v.Measured {
		v.Sync = sanitize(h.Sync)
		v.Lag = h.Lag
		v.Draining = h.Draining
		v.RefusesClients = h.RefusesClients
	}
	return v
}

// conclude sets the verdict and the counts of voters in v, whose notes must be complete.
func (m *model) conclude(v *View) {
	if m.term == 0 {
		return
	}

	a := m.assessment
	if a == nil {
		a = m.assessRoles(v.Notes)
	}
	v.Verdict = a.Verdict
	v.Voters = a.Voters
	v.Replicating = a.Replicating
	v.Tolerates = a.Tolerates

	// Stock members report etcd's alarms only in their status.
	isCritical := func(n note) bool { return n.To == 0 && n.Critical }
	if v.Verdict == status.Healthy && slices.ContainsFunc(v.Notes, isCritical) {
		v.Verdict = status.Degraded
	}
}

// assessRoles judges a cluster whose members report no health, as with stock etcd.
func (m *model) assessRoles(notes []note) *status.Assessment {
	a := &status.Assessment{Verdict: status.Healthy}
	for _, x := range m.members {
		if x.learner() {
			continue
		}

		a.Voters++
		leftBehind := m.leader != "" && x.role == roleLeaderless
		if !x.absent() && !leftBehind {
			a.Replicating++
		}
	}

	quorum := a.Voters/2 + 1
	a.Tolerates = max(a.Replicating-quorum, 0)

	isProblem := func(n note) bool { return n.To == 0 && n.Kind != kindSuspicion }
	switch {
	case m.leader == "":
		a.Verdict = status.Unavailable
	case slices.ContainsFunc(notes, isProblem):
		a.Verdict = status.Degraded
	}
	return a
}
