package backup

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/ops/survey"
	"github.com/raftdv/dv/raftdv/status"
)

// candidates returns the members to try, best first, and records why the others are ruled out.
func (j *job) candidates() (members []*survey.Member, err error) {
	if err := j.checkCluster(); err != nil {
		return nil, err
	}

	for _, m := range j.cluster.Members {
		switch damage := j.damageOf(m); {
		case m.Learner && !j.Survivor: // It serves no linearizable read.
		case damage != nil:
			j.pass(m, damage)
		case m.Status == nil:
			j.pass(m, cmp.Or(m.Err, errors.New("it gives no status, as when it has started without a quorum")))
		default:
			members = append(members, m)
		}
	}

	slices.SortStableFunc(members, func(x, y *survey.Member) int { return cmp.Compare(j.cost(x), j.cost(y)) })
	if j.Survivor {
		members = mostApplied(members)
	}
	return members, nil
}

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

// corruptAlarm matches an error in etcd's status that names a corrupt member.
var corruptAlarm = regexp.MustCompile(`memberID:\s*(\d+)\s+alarm:\s*CORRUPT`)

// damageOf returns an error if any member knows that the data of m is wrong.
func (j *job) damageOf(m *survey.Member) error {
	right := j.rightMinority()
	if slices.Contains(right, m) && !j.isCalled(m, status.DataDamaged) {
		return nil
	}

	for _, f := range j.findingsAbout(m) {
		if f.Fault != status.DataDisputed {
			return fmt.Errorf("the data check calls it %s", f.Fault)
		}
	}
	if len(right) > 0 {
		return fmt.Errorf("its data differs from that of %s, whose divergence is overruled", right[0].Label())
	}

	for _, reporter := range j.cluster.Members {
		for _, text := range reporter.Status.GetErrors() {
			if match := corruptAlarm.FindStringSubmatch(text); match != nil && match[1] == strconv.FormatUint(uint64(m.Member), 10) {
				return errors.New("etcd has raised its alarm CORRUPT")
			}
		}
	}
	return nil
}

// rightMinority returns the voters whose divergence is overruled, which declares the others' data wrong.
// It returns none if a voter that has not diverged is overruled too, as all are that have kept a recreated key.
func (j *job) rightMinority() (members []*survey.Member) {
	for _, m := range j.cluster.Members {
		if m.Learner || m.State == nil || m.State.DataCheck == nil ||
			!slices.Contains(m.State.DataCheck.Overruled, status.DataDiverged) {
			continue
		}

		if !j.isCalled(m, status.DataDiverged) && !j.isCalled(m, status.DataDisputed) {
			return nil
		}
		members = append(members, m)
	}
	return members
}

func (j *job) isCalled(m *survey.Member, fault status.DataCheckFault) bool {
	return slices.ContainsFunc(j.findingsAbout(m), func(f status.DataCheckFinding) bool { return f.Fault == fault })
}

func (j *job) findingsAbout(m *survey.Member) (findings []status.DataCheckFinding) {
	for _, reporter := range j.cluster.Members {
		if reporter.State != nil && reporter.State.DataCheck != nil {
			findings = append(findings, reporter.State.DataCheck.Findings...)
		}
	}
	return slices.DeleteFunc(findings, func(f status.DataCheckFinding) bool { return f.Member != m.Member })
}

// cost ranks the members. Each drawback outweighs all those after it.
func (j *job) cost(m *survey.Member) (cost int) {
	drawbacks := []bool{
		!m.Works,
		len(j.findingsAbout(m)) > 0,
		m.Impaired,
		!slices.Contains(j.client.Endpoints, j.endpointOf(m)),
		m.Member == j.cluster.Leader,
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

// mostApplied returns the members that share the highest applied index.
func mostApplied(members []*survey.Member) []*survey.Member {
	var highest uint64
	for _, m := range members {
		highest = max(highest, m.Status.GetRaftAppliedIndex())
	}
	return slices.DeleteFunc(members, func(m *survey.Member) bool { return m.Status.GetRaftAppliedIndex() < highest })
}
