package survey

import (
	"slices"
	"strings"
	"testing"

	"github.com/raftdv/dv/raftdv/status"
)

// addLosses enters the scene's losses into the state of member i.
func (s *scene) addLosses(i int, h *status.Health) {
	for link, share := range s.losses {
		if link[0] == i {
			h.OwnLinks = append(h.OwnLinks, status.LinkHealth{Peer: idOf(link[1]), Loss: share})
		}
		if account := &h.Members[link[0]-1]; share > account.Loss {
			account.Loss = share
			account.LossyPeer = idOf(link[1])
		}
	}
}

func withLossyLink(members ...int) map[int]status.Cause {
	causes := make(map[int]status.Cause)
	for _, i := range members {
		causes[i] = status.LossyLink
	}
	return causes
}

func TestLossIsBlamedOnLinksAndOnlyHeavyLossPreventsAStop(t *testing.T) {
	const link = " | the link between m2 and m3 loses packets"

	for name, tc := range map[string]struct {
		scene scene
		want  string
	}{
		"mild loss": {
			scene: scene{losses: map[pair]float64{{2, 3}: 0.05, {3, 2}: 0.05}, causes: withLossyLink(2, 3)},
			want:  "degraded, tolerates 1, may stop [m1, m2 and m3]" + link,
		},
		"a moment of mild loss": {
			scene: scene{losses: map[pair]float64{{2, 3}: 0.05}},
			want:  "healthy, tolerates 1, may stop [m1, m2 and m3]",
		},
		"heavy loss in one direction": {
			scene: scene{losses: map[pair]float64{{2, 3}: 0.05, {3, 2}: 0.6}, causes: withLossyLink(2, 3)},
			want:  "degraded, tolerates 0, may stop [m2 and m3]" + link,
		},
		"heavy loss that is nobody's cause yet": {
			scene: scene{losses: map[pair]float64{{2, 3}: 0.6}},
			want:  "degraded, tolerates 0, may stop [m2 and m3]" + link,
		},
		"heavy loss between members that answer only their peers": {
			scene: scene{losses: map[pair]float64{{2, 3}: 0.6}, hidden: []int{2, 3}},
			want: "degraded, tolerates 0, may stop [m2 and m3]" + link +
				" | m2 answers only its peers | m3 answers only its peers",
		},
		"the member to be stopped relays around the loss": {
			scene: scene{losses: map[pair]float64{{1, 2}: 0.6}, relayed: []pair{{1, 2}}},
			want:  "degraded, tolerates 0, may stop [m1 and m2] | the link between m1 and m2 loses packets",
		},
		"five voters can do without one link": {
			scene: scene{size: 5, losses: map[pair]float64{{2, 3}: 0.6}},
			want:  "degraded, tolerates 1, may stop [m1, m2, m3, m4 and m5]" + link,
		},
		"one member's report gives only its peer the cause": {
			scene: scene{losses: map[pair]float64{{3, 2}: 0.1}, causes: withLossyLink(3)},
			want:  "degraded, tolerates 1, may stop [m1, m2 and m3]" + link,
		},
		"all links of one member": {
			scene: scene{losses: map[pair]float64{{3, 1}: 0.7, {3, 2}: 0.6}, causes: withLossyLink(3)},
			want: "degraded, tolerates 0, may stop [m3] | m3: lossy link" +
				" | the link between m1 and m3 loses packets" + link,
		},
	} {
		if got := summarize(tc.scene.assess()); got != tc.want {
			t.Errorf("%s:\n got %s\nwant %s", name, got, tc.want)
		}
	}
}

func TestMemberWithLossyLinkNamesTheOtherEnds(t *testing.T) {
	for _, tc := range []struct {
		losses     map[pair]float64
		wantCause  string
		wantReason string
	}{
		{
			losses:     map[pair]float64{{3, 2}: 0.1},
			wantCause:  "lossy link with m2",
			wantReason: "the link between m3 and m2 loses 10 % of its packets",
		},
		{
			losses:     map[pair]float64{{3, 2}: 0.1, {1, 3}: 0.1},
			wantCause:  "lossy link with m1 and m2",
			wantReason: "its links with m1 and m2 lose packets",
		},
	} {
		s := scene{losses: tc.losses, causes: withLossyLink(3)}
		a := s.assess()
		m := a.Member(idOf(3))
		if got := a.CauseText(m); got != tc.wantCause || m.Reason != tc.wantReason {
			t.Errorf("got %q because %q, want %q because %q", got, m.Reason, tc.wantCause, tc.wantReason)
		}
	}
}

func TestYesHasCaveatIfItNeedsRafthttpBetweenFollowers(t *testing.T) {
	for name, tc := range map[string]struct {
		scene scene
		want  []string
	}{
		"etcd-dv":                 {},
		"stock":                   {scene: scene{stock: everyone}, want: []string{"m1"}},
		"one stock follower":      {scene: scene{stock: []int{3}}, want: []string{"m1"}},
		"a stock leader":          {scene: scene{stock: []int{1}}},
		"one stock voter in five": {scene: scene{size: 5, stock: []int{3}}},
	} {
		a := tc.scene.assess()
		var got []string
		for _, m := range a.Members {
			if strings.Contains(strings.Join(a.StopCaveats(m.Name), " "), "small packets") {
				got = append(got, m.Name)
			}
		}
		if !slices.Equal(got, tc.want) {
			t.Errorf("%s: the answers for %v have the caveat, want %v", name, got, tc.want)
		}
	}
}
