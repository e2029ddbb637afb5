package survey

import (
	"fmt"
	"slices"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv/status"
)

// EmptyTwin returns a finding if the assessed cluster is an empty twin (see [status.Twin]), and otherwise nil. It also
// returns nil for the cluster that the twin has left, which has that finding among its Problems.
func (a *Assessment) EmptyTwin() *Problem {
	for _, m := range a.Members {
		if m.State != nil && m.State.Twin != nil {
			p := twinProblem(m.Label(), m.State.Twin)
			p.Member = m.Member
			p.scope.reporters = idsOf(m)
			return p
		}
	}
	return nil
}

// ForeignTwins returns a finding for each endpoint that was discarded with ErrOtherCluster, and is an empty twin of the
// assessed cluster.
func (a *Assessment) ForeignTwins() (all []*Problem) {
	for _, answer := range a.Answers() {
		if answer.twin == nil || answer.twin.Twin.Cluster != a.Cluster {
			continue
		}

		// The twin has lost its ID together with its data, but has kept its flags.
		own, _ := accountOf(answer.twin, answer.twin.Member)
		p := twinProblem(Clip(own.Label(), MaxName), answer.twin.Twin)
		p.Member = a.memberAt(answer.Endpoint, own.Name)
		if !slices.ContainsFunc(all, func(q *Problem) bool { return q.Title == p.Title }) {
			all = append(all, p)
		}
	}
	return all
}

// memberAt returns the member that has the given client URL or name, or zero.
func (a *Assessment) memberAt(endpoint, name string) fabric.MemberID {
	for _, m := range a.Members {
		if slices.Contains(m.ClientURLs, endpoint) || m.Label() == name {
			return m.Member
		}
	}
	return 0
}

func (a *Assessment) reportTwins() {
	a.report(a.EmptyTwin())
	for _, p := range a.ForeignTwins() {
		a.report(p)
	}
}

func twinProblem(name string, t *status.Twin) *Problem {
	return &Problem{
		Kind:     KindFinding,
		Severity: Critical,
		Title:    name + " has founded an empty cluster of its own",
		Detail: fmt.Sprintf("it has started without data, while its former peers in cluster %s keep dialing it",
			Clip(t.Cluster, MaxName)),
		Advice:  status.TwinAdvice,
		Runbook: status.RunbookURL + "#raftdvemptytwin",
		Time:    t.Founded,
	}
}
