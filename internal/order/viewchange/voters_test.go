package viewchange

import (
	"slices"
	"testing"

	"github.com/raftdv/dv/fabric"
)

// A asks for the removal of C, and B then starts a higher ballot without knowing of that request.
func TestMemberThatInsistsOutbidsBallotsThatExcludeNobody(t *testing.T) {
	type ids = []fabric.MemberID
	for _, tc := range []struct {
		name     string
		insists  bool
		excluded set // by the ballot of B
		want     ids
	}{
		{name: "it insists", insists: true, want: ids{1, 2}},
		{name: "it does not insist", want: ids{1, 2, 3}},
		{name: "the other ballot excludes a member", insists: true, excluded: 1 << memberC, want: ids{1, 2, 3}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			w := settledWorld(t, 3)
			a := w.mutable(memberA).core
			a.ProposeVoters(ids{1, 2})
			a.SetInsists(tc.insists)
			w.propose(memberA, 0)
			w.saveAndPublish(t, memberA, memberB)
			w.propose(memberB, tc.excluded)
			w.saveAndPublish(t, memberB, memberA, memberC)

			for range 10 {
				for i := range w.nodes {
					w.saved(i)
					w.showRow(i, (i+1)%3)
					w.showRow(i, (i+2)%3)
				}
			}

			v, _ := w.nodes[memberA].core.View()
			if w.err != nil || v.Number != 2 || !slices.Equal(v.Config.Voters, tc.want) {
				t.Errorf("view %d has the voters %v (%v), want view 2 with %v", v.Number, v.Config.Voters, w.err, tc.want)
			}
		})
	}
}
