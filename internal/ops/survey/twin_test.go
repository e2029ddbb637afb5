package survey

import (
	"strings"
	"testing"

	"github.com/raftdv/dv/raftdv/status"
)

// twinState returns the state of m1 after it has founded the cluster f00, while the given cluster dials it.
func twinState(dialing string) status.Member {
	own := status.MemberHealth{Member: idOf(7), Name: "m1"}
	return status.Member{
		Member:  own.Member,
		Cluster: "f00",
		Health:  &status.Health{Term: 2, Leader: own.Member, Members: []status.MemberHealth{own}},
		Twin:    &status.Twin{Cluster: dialing},
	}
}

func TestEmptyTwinIsFindingInBothClusters(t *testing.T) {
	const title = "m1 has founded an empty cluster of its own"
	twin := serveState(t, twinState("1")).URL
	stranger := serveState(t, twinState("ba5")).URL
	former := serveState(t, new(scene).state(2)).URL

	for name, tc := range map[string]struct {
		endpoints           []string
		isTwin, wantFinding bool
	}{
		"the twin":                    {endpoints: []string{twin}, isTwin: true, wantFinding: true},
		"the twin first":              {endpoints: []string{twin, former}, isTwin: true, wantFinding: true},
		"a former peer first":         {endpoints: []string{former, twin, twin}, wantFinding: true},
		"the twin of a third cluster": {endpoints: []string{former, stranger}},
		"no twin":                     {endpoints: []string{former}},
	} {
		a := newCollector(t, tc.endpoints...).Observe(t.Context())
		if p := a.EmptyTwin(); (p != nil) != tc.isTwin {
			t.Errorf("%s: EmptyTwin() = %+v", name, p)
		}

		summary := summarize(a)
		if found := strings.Count(summary, title) == 1; found != tc.wantFinding || (found && a.Verdict != Degraded) {
			t.Errorf("%s: got %s", name, summary)
		}
	}
}
