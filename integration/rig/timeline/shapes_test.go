package timeline

import (
	"testing"
	"time"
)

// firstInjection returns the injection of a step into a cluster that m1 leads, with the followers in order.
func firstInjection(s Step, members int) *Injection {
	cfg := Config{Timeline: Timeline{s}, Members: members, Duration: time.Second}
	for m := 1; m < members; m++ {
		cfg.Followers = append(cfg.Followers, m)
	}
	return NewPlayer(cfg).Advance(0, 0)[0].Injection
}

func TestShapesCutTheirLinks(t *testing.T) {
	for _, tc := range []struct {
		step    Step
		members int
		want    string
	}{
		{Step{Fault: Bridge, Target: Follower}, 3, "m1<->m3"},
		{Step{Fault: Bridge, Target: Follower}, 5, "m1<->m4, m1<->m5, m3<->m4, m3<->m5"},
		{Step{Fault: Bridge, Target: Leader}, 4, "m2<->m4, m3<->m4"},
		{Step{Fault: Chain, Target: Leader}, 4, "m1<->m4, m2<->m3, m2<->m4"},
		{Step{Fault: Partition, Target: LeaderMinority}, 5, "m1<->m3, m1<->m4, m1<->m5, m2<->m3, m2<->m4, m2<->m5"},
	} {
		if got := firstInjection(tc.step, tc.members).Victims(MemberName); got != tc.want {
			t.Errorf("%v cuts %s of %d members, want %s", tc.step, got, tc.members, tc.want)
		}
	}
}

func TestRingGivesEachMemberADifferentMajority(t *testing.T) {
	for n := 4; n <= 9; n++ {
		in := firstInjection(Step{Fault: Ring, Target: All}, n)

		seen := map[int]bool{}
		for i := range n {
			var reached, count int
			for j := range n {
				if !in.HasLink(Link{From: i, To: j}) && !in.HasLink(Link{From: j, To: i}) {
					reached |= 1 << j
					count++
				}
			}
			if count <= n/2 || seen[reached] {
				t.Errorf("%d members: member %d reaches %b, want a majority that no other member has", n, i, reached)
			}
			seen[reached] = true
		}
	}
}

func TestDurationsVaryWithinTheirBoundsAndMissNoRepetition(t *testing.T) {
	step := Step{Fault: Cut, Target: All, For: 700 * ms, Vary: 600 * ms, Every: 1400 * ms}
	p := NewPlayer(Config{Timeline: Timeline{step}, Members: 3, Duration: 200 * step.Every})

	ended := 0
	shortest, longest := Never, time.Duration(0)
	for now := p.Deadline(); now != Never; now = p.Deadline() {
		if actions := p.Advance(now, 0); actions[0].End {
			ended++
			shortest = min(shortest, now%step.Every)
			longest = max(longest, now%step.Every)
		}
	}
	if shortest < 100*ms || shortest > 200*ms || longest < 1200*ms || longest > 1300*ms || ended != 200 {
		t.Errorf("the cuts lasted %v to %v and numbered %d, want 100ms to 1.3s and 200", shortest, longest, ended)
	}
}
