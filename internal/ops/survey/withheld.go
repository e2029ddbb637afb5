package survey

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv/status"
)

// These metrics show a withheld vote even if the member's state needs a login, which needs a leader.
const (
	waitsForMetric  = "raftdv_disk_waits_for"
	causeMetric     = "raftdv_health_cause"
	hasLeaderMetric = "etcd_server_has_leader"
)

// A wait says that a rolled-back member withholds its vote until it knows that a candidate has the entries of others.
type wait struct {
	member  fabric.MemberID
	name    string
	awaited []string // names
}

// wait returns the wait of a member that has no leader although it hears a majority, or nil.
func (m Metrics) wait() *wait {
	series := m.Series(waitsForMetric, nil)
	if len(series) == 0 || m.Sum(hasLeaderMetric, nil) > 0 {
		return nil
	}

	local := Label(series[0], "local")
	id, err := strconv.ParseUint(local, 16, 64)
	if err != nil || m.Sum(causeMetric, Labels{"member": {local}, "cause": {string(status.CutOff)}}) > 0 {
		return nil
	}

	w := &wait{member: fabric.MemberID(id), name: Clip(Label(series[0], "name"), MaxName)}
	for _, s := range series[:min(len(series), maxMembers)] {
		w.awaited = append(w.awaited, Clip(Label(s, "peer_name"), MaxName))
	}
	return w
}

// waits returns the waits that the members' states show, followed by those that only metrics show.
func (a *Assessment) waits() (all []wait) {
	for _, m := range a.membersWhere(func(m *Member) bool { return m.State != nil && !m.Learner }) {
		for _, r := range m.State.Rollbacks {
			if r.Member == m.Member && len(r.WaitsFor) > 0 {
				w := wait{member: m.Member, name: m.Label()}
				for _, id := range r.WaitsFor {
					w.awaited = append(w.awaited, a.Name(id))
				}
				all = append(all, w)
			}
		}
	}

	for _, answer := range a.Answers() {
		if w := answer.wait; w != nil && !hasWait(all, w.member) {
			all = append(all, *w)
		}
	}
	return all
}

func hasWait(waits []wait, id fabric.MemberID) bool {
	return slices.ContainsFunc(waits, func(w wait) bool { return w.member == id })
}

// lacksWithheldVotes reports whether there is no leader, and the voters that withhold nothing are too few to elect one.
func (a *Assessment) lacksWithheldVotes() bool {
	waits := a.waits()
	willing := a.voters(func(m *Member) bool { return m.Replicates() && !hasWait(waits, m.Member) })
	return a.Leader == 0 && len(waits) > 0 && len(willing) < a.quorum()
}

// explainWaits turns a problem of the cluster into that of the withheld votes, of which there must be one.
func (a *Assessment) explainWaits(p *Problem) {
	var clauses, awaited []string
	for _, w := range a.waits() {
		clauses = append(clauses, w.name+" waits for "+strings.Join(slices.Sorted(slices.Values(w.awaited)), " and "))
		awaited = append(awaited, w.awaited...)
	}
	slices.Sort(clauses)
	slices.Sort(awaited)

	p.Title = "there is no leader, because " + strings.Join(clauses, ", and ")
	p.Detail = "a member whose disk was rolled back withholds its vote until a candidate is known to have all entries " +
		"of the other voters"
	p.Advice = fmt.Sprintf("Start or reconnect %s. If that is impossible, restart each member that waits without "+
		"rollback detection (in etcd-dv, with --dv-disable=rollback-detection), which gives up the writes that only a "+
		"lost voter had. Then replace that voter, and turn the detection on again.",
		strings.Join(slices.Compact(awaited), " and "))
	p.Runbook = status.RunbookURL + "#raftdvvotewithheld"
}
