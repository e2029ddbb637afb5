package survey

import (
	"strings"
	"testing"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv/status"
)

const m1WaitsForM3 = "there is no leader, because m1 waits for m3"

func TestWithheldVoteIsNamedOnlyIfItKeepsClusterWithoutLeader(t *testing.T) {
	waits := editStates(func(s *status.Member) {
		if s.Member == idOf(1) {
			s.Rollbacks = []status.Rollback{{Member: idOf(1), WaitsFor: []fabric.MemberID{idOf(3)}}}
		}
	})
	five := []int{1, 2, 3, 4, 5}

	for name, tc := range map[string]struct {
		scene scene
		want  string
	}{
		"it is needed":     {scene{dead: []int{3}, leaderless: everyone}, m1WaitsForM3},
		"it is not needed": {scene{size: 5, dead: []int{3}, leaderless: five}, "there is no working leader"},
		"it is not enough": {scene{dead: []int{2, 3}, leaderless: everyone}, "the quorum is lost, as far as can be seen from here"},
		"a member leads":   {scene{dead: []int{3}}, "m3: unreachable"},
	} {
		tc.scene.edit = waits
		p := tc.scene.assess().Problems[0]
		if p.Title != tc.want {
			t.Errorf("%s: the first problem is %q, want %q", name, p.Title, tc.want)
		}

		hasRemedies := strings.Contains(p.Advice, "Start or reconnect m3.") && strings.Contains(p.Advice, "--dv-disable")
		if hasRemedies != (tc.want == m1WaitsForM3) {
			t.Errorf("%s: the advice is %q", name, p.Advice)
		}
	}
}

// Without a leader nobody can log in, so the members refuse their states.
func TestMetricsShowWithheldVoteWithoutLogin(t *testing.T) {
	for series, want := range map[string]string{
		`etcd_server_has_leader 0`:                           m1WaitsForM3,
		`etcd_server_has_leader 1`:                           "no login completes, so the quorum may be lost",
		`raftdv_health_cause{member="a1",cause="cut off"} 1`: "no login completes, so the quorum may be lost",
	} {
		var page Answer
		addSeries(&page, "%s{local=\"a1\",name=\"m1\",peer=\"c3\",peer_name=\"m3\"} 1\n%s\n", waitsForMetric, series)

		answer := Answer{Err: errLoginStalled, wait: page.Metrics.wait()}
		if got := Assess(Evidence{Answers: []Answer{answer, answer}}).Problems[0].Title; got != want {
			t.Errorf("with %s, the problem is %q, want %q", series, got, want)
		}
	}
}

func TestMemberThatDoesNotRunIsNotToBeOverruled(t *testing.T) {
	unfit := editStates(func(s *status.Member) {
		s.DataCheck = &status.DataCheck{Findings: []status.DataCheckFinding{{Member: idOf(3), Fault: status.DataUnfit}}}
	})

	for want, s := range map[string]scene{
		"raftdv overrule": {edit: unfit},
		"last message":    {edit: unfit, dead: []int{3}},
	} {
		p := s.assess().Problems[0]
		text := p.Text() + p.Advice
		if !strings.Contains(text, want) || strings.Contains(text, "overrule") != (s.dead == nil) {
			t.Errorf("the problem is %q, want it to advise only %q", text, want)
		}
	}
}
