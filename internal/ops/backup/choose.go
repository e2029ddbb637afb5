package backup

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/ops/backupfile"
	"github.com/raftdv/dv/internal/ops/survey"
	"github.com/raftdv/dv/raftdv/status"
)

// candidates returns the members to try, best first, and records why the others are ruled out.
func (j *job) candidates() (members []*survey.Member, err error) {
	if err := j.checkCluster(); err != nil {
		return nil, err
	}

	for _, m := range j.cluster.Members {
		switch objection := j.data().objection(m); {
		case m.Learner && !j.Survivor: // It serves no linearizable read.
		case objection != nil:
			j.pass(m, objection)
		case m.Status == nil:
			j.pass(m, cmp.Or(m.Err, errors.New("it gives no status, as when it has started without a quorum")))
		default:
			members = append(members, m)
		}
	}

	slices.SortStableFunc(members, func(x, y *survey.Member) int { return cmp.Compare(j.cost(x), j.cost(y)) })
	if j.Survivor {
		members = j.bestSurvivors(members)
	}
	return members, nil
}

func (j *job) data() dataReport { return dataReport{j.cluster.Members} }

// checkCluster returns an error if no member's backup would be what the user takes it for.
func (j *job) checkCluster() error {
	a := j.cluster
	for _, answer := range a.Answers() {
		// If another cluster has only taken an advertised URL, the backup is needed more than ever.
		if errors.Is(answer.Err, survey.ErrOtherCluster) && !answer.Discovered {
			return fmt.Errorf("%s: %w", answer.Endpoint, answer.Err)
		}
	}
	if a.Verdict == survey.Unknown {
		return j.explainSilence()
	}
	if p := a.EmptyTwin(); p != nil {
		return fmt.Errorf("%s. %s", p.Text(), p.Advice)
	}

	if j.Survivor && slices.ContainsFunc(a.Members, knowsOfEarlyAnswers) {
		return errors.New("a member runs with --dv-early-answers=on, so a survivor's database can lack acknowledged " +
			"writes that its log has: " + copyAdvice)
	}
	return nil
}

// explainSilence returns the error for a cluster that no endpoint has described.
func (j *job) explainSilence() error {
	p := j.cluster.Problems[0]
	errs := []error{errors.New(p.Text())}
	for _, answer := range j.cluster.Answers() {
		if answer.Err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", answer.Endpoint, answer.Err))
		}
	}

	advice := p.Advice
	if j.Survivor {
		advice = "Without a quorum, no password works, and a member that has restarted does not answer. Then " + copyAdvice + "."
	}
	return fmt.Errorf("%w\n%s", errors.Join(errs...), advice)
}

func knowsOfEarlyAnswers(m *survey.Member) bool {
	const feature = "early-answers"
	peerHasIt := func(p status.Peer) bool { return slices.Contains(p.Features, feature) }
	return m.State != nil && (slices.Contains(m.State.ClusterFeatures, feature) || slices.ContainsFunc(m.State.Peers, peerHasIt))
}

// cost ranks the members. Each drawback outweighs all those after it.
func (j *job) cost(m *survey.Member) (cost int) {
	data := j.data()
	drawbacks := []bool{
		!data.isOverruled(m),
		data.doubtAbout(m).trust != backupfile.Sound,
		!m.Works,
		data.isCalled(m, status.DataDiverged) || data.isCalled(m, status.DataDisputed),
		m.Impaired,
		!slices.Contains(j.client.Endpoints, j.endpointOf(m)),
		m.Member == j.cluster.Leader,
		checkOf(m) == nil,
	}
	for _, applies := range drawbacks {
		cost *= 2
		if applies {
			cost++
		}
	}
	return cost
}

// endpointOf returns where to ask m. A given endpoint is better than an advertised one, which may bypass the user's
// tunnel, or lead to another server with the same IDs: those of all members with etcd's default settings are equal.
func (j *job) endpointOf(m *survey.Member) string {
	for _, a := range j.cluster.Answers() {
		if !a.Discovered && fabric.MemberID(a.Status.GetHeader().GetMemberId()) == m.Member {
			return a.Endpoint
		}
	}
	return m.Endpoint
}

// bestSurvivors returns the members that share the highest applied index. If an overruled member has other data than
// the rest, only the overruled ones count.
func (j *job) bestSurvivors(members []*survey.Member) []*survey.Member {
	if data := j.data(); data.votersDiffer() && slices.ContainsFunc(members, data.isOverruled) {
		members = slices.DeleteFunc(members, func(m *survey.Member) bool { return !data.isOverruled(m) })
	}

	var highest uint64
	for _, m := range members {
		highest = max(highest, m.Status.GetRaftAppliedIndex())
	}
	return slices.DeleteFunc(members, func(m *survey.Member) bool { return m.Status.GetRaftAppliedIndex() < highest })
}
