package status

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

var assessedAt = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)

// report returns the state of a member that follows member 1, and knows of one member for each cause.
// The IDs start at 1.
func report(reporter fabric.MemberID, causes ...Cause) Member {
	h := &Health{Term: 2, Leader: 1}
	for i, cause := range causes {
		h.Members = append(h.Members, MemberHealth{Member: fabric.MemberID(i + 1), Cause: cause})
	}
	return Member{Member: reporter, Health: h}
}

func changed(m Member, change func(*Health)) Member {
	change(m.Health)
	return m
}

func summarize(a *Assessment) string {
	var causes []Cause
	for _, m := range a.Members {
		causes = append(causes, m.Cause)
	}

	text := fmt.Sprintf("%s, tolerates %d, %q", a.Verdict, a.Tolerates, causes)
	if a.Partial {
		text += ", partial"
	}
	return text
}

func TestAssess(t *testing.T) {
	leaderless := func(h *Health) { h.Leader = 0 }
	for name, tc := range map[string]struct {
		states []Member
		want   string
	}{
		"healthy": {
			[]Member{report(2, "", "", "")},
			`healthy, tolerates 1, ["" "" ""]`,
		},
		"a stock member does not degrade": {
			[]Member{changed(report(2, "", "", ""), func(h *Health) { h.Members[0].Unmeasured = true })},
			`healthy, tolerates 1, ["" "" ""]`,
		},
		"a slow disk still stores entries": {
			[]Member{report(2, DiskSlow, "", "")},
			`degraded, tolerates 1, ["disk slow" "" ""]`,
		},
		"a hung disk does not": {
			[]Member{report(2, "", "", DiskHung)},
			`degraded, tolerates 0, ["" "" "disk hung"]`,
		},
		"a learner does not count": {
			[]Member{changed(report(2, "", "", "", Unreachable), func(h *Health) { h.Members[3].Learner = true })},
			`degraded, tolerates 1, ["" "" "" "unreachable"]`,
		},
		"the leader's disk hangs": {
			[]Member{report(2, DiskHung, "", "")},
			`unavailable, tolerates 0, ["disk hung" "" ""]`,
		},
		"a leader without a quorum": {
			[]Member{report(1, "", DiskHung, Unreachable)},
			`unavailable, tolerates 0, ["" "disk hung" "unreachable"]`,
		},
		"no leader": {
			[]Member{changed(report(2, "", "", ""), leaderless)},
			`unavailable, tolerates 1, ["" "" ""]`,
		},
		"another member knows the leader": {
			[]Member{changed(report(2, "", "", ""), leaderless), report(3, "", "", "")},
			`healthy, tolerates 1, ["" "" ""]`,
		},
		"a later term has no leader": {
			[]Member{report(2, "", "", ""), changed(report(3, "", "", ""), func(h *Health) { h.Term++; h.Leader = 0 })},
			`unavailable, tolerates 1, ["" "" ""]`,
		},
		"only a member that is cut off reports": {
			[]Member{report(3, Unreachable, Unreachable, CutOff)},
			`unavailable, tolerates 0, ["unreachable" "unreachable" "cut off"], partial`,
		},
		"a majority is cut off": {
			[]Member{report(3, Unreachable, Unreachable, CutOff), report(2, Unreachable, CutOff, Unreachable)},
			`unavailable, tolerates 0, ["unreachable" "cut off" "cut off"]`,
		},
		"a member that is cut off is no witness": {
			[]Member{report(3, Unreachable, Unreachable, CutOff), report(2, "", "", Unreachable)},
			`degraded, tolerates 0, ["" "" "cut off"]`,
		},
		"a member receives but cannot send": {
			[]Member{report(3, "", "", ""), report(2, "", "", Unreachable)},
			`degraded, tolerates 0, ["" "" "cut off"]`,
		},
		"only the link between two followers is broken": {
			[]Member{report(3, "", Unreachable, ""), report(2, "", "", Unreachable)},
			`healthy, tolerates 1, ["" "" ""]`,
		},
		"a witness has not received a member's health yet": {
			[]Member{
				report(2, DiskSlow, "", ""),
				changed(report(3, "", "", ""), func(h *Health) { h.Members[0].Unmeasured = true }),
			},
			`degraded, tolerates 1, ["disk slow" "" ""]`,
		},
	} {
		a, _ := Assess(tc.states...)
		if got := summarize(&a); got != tc.want {
			t.Errorf("%s: got %s, want %s", name, got, tc.want)
		}
	}
}

func TestMemberThatIsCutOffNeitherLeadsNorSeemsUpToDate(t *testing.T) {
	cutOff := changed(report(1, CutOff, Unreachable, Unreachable), func(h *Health) {
		h.Leader = 1
		h.Members[0].Applied = 10
	})
	if a, _ := Assess(cutOff); a.Leader != 0 {
		t.Errorf("the leader is %v", a.Leader)
	}

	witness := changed(report(2, Unreachable, "", ""), func(h *Health) { h.Members[1].Applied = 50 })
	if a, _ := Assess(cutOff, witness); a.Members[0].Lag != 40 {
		t.Errorf("the lag is %d, want 40", a.Members[0].Lag)
	}
}

func TestAlarmMakesTheClusterUnavailableUntilItIsDisarmed(t *testing.T) {
	alarmed := changed(report(1, "", "", ""), func(h *Health) { h.Alarms = []string{"NOSPACE"} })
	if a, _ := Assess(alarmed); a.Verdict != Unavailable || len(a.Alarms) != 1 {
		t.Errorf("got %+v", a)
	}

	ahead := changed(report(2, "", "", ""), func(h *Health) { h.Members[1].Applied = 50 })
	if a, _ := Assess(ahead, alarmed); a.Verdict != Healthy {
		t.Errorf("got %+v after another member has applied the end of the alarm", a)
	}
}

func TestAssessNeedsHealth(t *testing.T) {
	if a, ok := Assess(Member{Member: 1}, report(2)); ok {
		t.Errorf("Assess = %+v, want no assessment", a)
	}
}

func TestOnlyCurrentFindingsDegrade(t *testing.T) {
	audit := func(verdict Verdict, member fabric.MemberID, age time.Duration) Member {
		r := AuditReport{Member: member, Verdict: verdict, Time: assessedAt.Add(-age)}
		return Member{Audit: &Audit{Reports: []AuditReport{r}}}
	}

	for name, tc := range map[string]struct {
		state Member
		want  Condition
	}{
		"exposed":          {audit(VerdictExposed, 3, 24*time.Hour), Degraded},
		"recent suspicion": {audit("missing", 3, time.Minute), Degraded},
		"old suspicion":    {audit("missing", 3, suspicionLifetime), Healthy},
		"recent conflict":  {audit("fork", 0, suspicionLifetime), Degraded},
		"old conflict":     {audit("fork", 0, conflictLifetime), Healthy},
		"disputed data":    {Member{DataCheck: &DataCheck{Findings: []DataCheckFinding{{Member: 3, Fault: DataDisputed}}}}, Degraded},
		"digests differ":   {Member{Order: &Order{Mismatches: []DigestMismatch{{Peer: 3}}}}, Degraded},
		"rolled back":      {Member{Rollbacks: []Rollback{{Member: 3}}}, Degraded},
		"recovered":        {Member{Rollbacks: []Rollback{{Member: 3, Recovered: true}}}, Healthy},
	} {
		a, _ := AssessAt(assessedAt, report(2, "", "", ""), tc.state)
		if a.Verdict != tc.want || len(a.Findings) != 1 {
			t.Errorf("%s: got %s with the findings %+v, want %s with one", name, a.Verdict, a.Findings, tc.want)
		}
	}
}

func TestFindingsAreMergedAndCurrentOnesComeFirst(t *testing.T) {
	first := report(1, "", "", "")
	first.Rollbacks = []Rollback{{Member: 2, Recovered: true}, {Member: 3}}
	second := report(2, "", "", "")
	second.Rollbacks = []Rollback{{Member: 3}}

	a, _ := Assess(first, second, second)
	if len(a.Findings) != 2 {
		t.Fatalf("findings = %+v, want two", a.Findings)
	}
	if f := a.Findings[0]; f.Member != 3 || !slices.Equal(f.Reporters, []fabric.MemberID{1, 2}) {
		t.Errorf("first finding = %+v, want that of members 1 and 2 about member 3", f)
	}
}
