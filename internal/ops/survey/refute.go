package survey

import (
	"slices"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv/status"
)

// A scope says what must be observed before a problem can be said to have ended.
type scope struct {
	// silence is set if the problem is that nothing is known, and alarm if it is one of etcd's alarms.
	silence bool
	alarm   bool
	// alarmed lists the members that have raised that alarm, or would raise it again.
	alarmed []fabric.MemberID
	// cause is that of the problem's member, and unanswered is set if that member only fails to answer.
	cause      status.Cause
	unanswered bool
	// isMeasured, if not nil, reports whether the problem's member has said all that would show the problem.
	isMeasured func(*Member) bool
	// links lists a member, and then the other ends of its links that have the problem.
	links []fabric.MemberID
	// reporters lists the members whose states have shown the problem, if nothing else can show it.
	reporters []fabric.MemberID
}

func idsOf(members ...*Member) (ids []fabric.MemberID) {
	for _, m := range members {
		ids = append(ids, m.Member)
	}
	return ids
}

// Refutes reports whether a problem of an earlier assessment, which a lacks, is known to have ended. Otherwise a
// could not have shown the problem, for example because its member has died since. The caller must first look for a
// new problem that [Problem.Continues] it.
func (a *Assessment) Refutes(p *Problem) bool {
	if a.Verdict == Unknown || len(a.Problems) == maxProblems {
		return false
	}

	reporters := a.membersWhere(func(m *Member) bool { return slices.Contains(p.scope.reporters, m.Member) })
	if len(reporters) > 0 && !slices.ContainsFunc(reporters, func(m *Member) bool { return m.State != nil }) {
		return false
	}

	switch {
	case p.scope.alarm:
		newest := newestAnswer(a.evidence.Answers)
		return newest.Status != nil || newest.state() != nil
	case p.Kind == KindCluster:
		return p.scope.silence || a.checkCommits() == nil
	case p.Kind == KindMember:
		return a.refutesMemberProblem(p)
	case p.Kind == KindLink:
		return a.refutesLinkProblem(p.scope.links[0], p.scope.links[1:])
	}
	return true
}

func (a *Assessment) refutesMemberProblem(p *Problem) bool {
	switch m := a.Member(p.Member); {
	case m == nil:
		return true
	case p.scope.isMeasured != nil:
		return p.scope.isMeasured(m)
	case p.scope.unanswered:
		return m.Err == nil
	case p.scope.cause == status.Unreachable:
		return m.Running
	case a.Leader == 0 || m.OutOfContact() || !m.HasProgress():
		return false
	default:
		// A member reports only the most serious of its causes.
		return m.Cause == "" || seriousness(m.Cause) < seriousness(p.scope.cause)
	}
}

// seriousness is zero for the causes that no member reports.
func seriousness(c status.Cause) int {
	causes := status.Causes()
	slices.Reverse(causes)
	return slices.Index(causes, c) + 1
}

func (a *Assessment) refutesLinkProblem(from fabric.MemberID, to []fabric.MemberID) bool {
	x := a.Member(from)
	return x == nil || !slices.ContainsFunc(to, func(id fabric.MemberID) bool {
		y := a.Member(id)
		return y != nil && (x.OutOfContact() || y.OutOfContact() || a.linkProblem(x, y) != nil)
	})
}
